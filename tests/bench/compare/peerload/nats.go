package main

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
)

// NATS is faster with one subject than with one for each recipient.
const subject = "inbox"

func dialNATS(server string) *nats.Conn {
	options := nats.GetDefaultOptions()
	options.Url, options.TLSConfig, options.Secure = server, tlsConfig(), *caFile != ""
	connection, err := options.Connect()
	check("connect to NATS", err)
	return connection
}

func dialJetStream(server string) nats.JetStreamContext {
	js, err := dialNATS(server).JetStream()
	check("use JetStream", err)
	return js
}

// createStream returns the name of the stream's leader, which is its port.
func createStream(servers []string, subject string, republish *nats.RePublish) (leader string) {
	js := dialJetStream(servers[0])
	config := nats.StreamConfig{Name: "inboxes", Subjects: []string{subject},
		Storage: nats.FileStorage, Replicas: len(servers), RePublish: republish}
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
	leader := "127.0.0.1:" + createStream(servers, subject, nil)
	connections := make([]nats.JetStreamContext, *shared)
	for i := range connections {
		connections[i] = dialJetStream(leader)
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

// connectNATSUsers gives each user a connection to one of the servers. The stream republishes each
// message once it is stored, which is much cheaper than a replicated consumer for each user.
func connectNATSUsers(users []subscriber, servers []string) []publisher {
	publishers := make([]publisher, len(users))
	createStream(servers, "in.>", &nats.RePublish{Source: "in.>", Destination: "out.>"})
	for i := range users {
		user, connection, reply := users[i], dialNATS(servers[i%len(servers)]), fmt.Sprint("ack.", i)
		_, err := connection.Subscribe(reply, func(m *nats.Msg) {
			if len(m.Data) > 0 && !bytes.Contains(m.Data, []byte(`"error"`)) {
				user.acked()
			}
		})
		check("subscribe", err)
		for _, topic := range user.topics {
			_, err = connection.Subscribe("out."+topic, func(m *nats.Msg) { user.delivered(m.Data) })
			check("subscribe", err)
		}
		check("subscribe", connection.Flush())
		publishers[i] = func(topic string, payload []byte) {
			check("publish", connection.PublishRequest("in."+topic, reply, payload))
		}
	}
	return publishers
}
