package main

import (
	"errors"
	"time"

	"github.com/nats-io/nats.go"
)

// NATS is faster with one subject than with one for each recipient.
const subject = "inbox"

func dialNATS(server string) nats.JetStreamContext {
	options := nats.GetDefaultOptions()
	options.Url, options.TLSConfig, options.Secure = server, tlsConfig(), *caFile != ""
	connection, err := options.Connect()
	check("connect to NATS", err)
	js, err := connection.JetStream()
	check("use JetStream", err)
	return js
}

// createStream returns the name of the stream's leader, which is its port.
func createStream(js nats.JetStreamContext, replicas int) (leader string) {
	config := nats.StreamConfig{Name: "inboxes", Subjects: []string{subject},
		Storage: nats.FileStorage, Replicas: replicas}
	retry("create the stream", func() error {
		info, err := js.AddStream(&config, nats.MaxWait(500*time.Millisecond))
		if err != nil {
			return err
		}
		if info.Cluster == nil || info.Cluster.Leader == "" {
			return errors.New("it has no leader")
		}
		leader = info.Cluster.Leader
		return nil
	})
	return leader
}

// connectNATS publishes to one JetStream stream, through connections to its leader.
func connectNATS(l *load, servers []string) driver {
	type pending struct {
		ack   nats.PubAckFuture
		start time.Duration
	}
	var senders [publishers]func(time.Duration)
	leader := "127.0.0.1:" + createStream(dialNATS(servers[0]), len(servers))
	connections := make([]nats.JetStreamContext, *shared)
	for i := range connections {
		connections[i] = dialNATS(leader)
	}
	for i := range senders {
		js := connections[i%*shared]
		queue := make(chan pending, perPublisher)
		senders[i] = func(start time.Duration) {
			ack, err := js.PublishAsync(subject, body())
			check("publish", err)
			queue <- pending{ack, start}
		}
		go func(sender int) {
			for p := range queue {
				select {
				case <-p.ack.Ok():
					l.acked(sender, p.start)
				case err := <-p.ack.Err():
					check("publish", err)
				}
			}
		}(i)
	}
	return driver{senders: publishers, depth: perPublisher,
		send: func(sender int, start time.Duration) { senders[sender](start) }}
}
