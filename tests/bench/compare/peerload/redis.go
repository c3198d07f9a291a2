package main

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"
)

var (
	redisReplicas = flag.Int("replicas", 0, "redis: number of replicas that must be online")
	redisWait     = flag.Bool("wait", false, "redis: end each pipeline with WAIT 1")
)

// bufferedConn defers writes until the next read. The library's own buffer of 4 KiB would split a
// pipeline into two writes.
type bufferedConn struct {
	net.Conn
	out []byte
}

func (c *bufferedConn) Write(p []byte) (int, error) {
	c.out = append(c.out, p...)
	return len(p), nil
}

func (c *bufferedConn) Read(p []byte) (int, error) {
	if len(c.out) > 0 {
		if _, err := c.Conn.Write(c.out); err != nil {
			return 0, err
		}
		c.out = c.out[:0]
	}
	return c.Conn.Read(p)
}

func dialBuffered(_ context.Context, network, address string) (c net.Conn, err error) {
	if config := tlsConfig(); config != nil {
		c, err = tls.Dial(network, address, config)
	} else {
		c, err = net.Dial(network, address)
	}
	return &bufferedConn{Conn: c}, err
}

// connectRedis gives each sender a connection to the primary, and a stream.
func connectRedis(l *load, servers []string) driver {
	var queues [publishers]chan time.Duration
	for i := range queues {
		client, err := redis.Dial("tcp", servers[0], redis.DialContextFunc(dialBuffered))
		check("connect to Redis", err)
		retry("find the replicas", func() error {
			info, err := redis.String(client.Do("INFO", "replication"))
			if err == nil && strings.Count(info, "state=online") < *redisReplicas {
				return errors.New("a replica is offline")
			}
			return err
		})
		queues[i] = make(chan time.Duration, perPublisher)
		go runPipelines(l, client, i, queues[i])
	}
	return driver{senders: publishers, depth: perPublisher,
		send: func(sender int, start time.Duration) { queues[sender] <- start }}
}

// runPipelines sends all waiting messages in one write, as `redis-benchmark -P` does.
func runPipelines(l *load, client redis.Conn, sender int, queue chan time.Duration) {
	var stream interface{} = fmt.Sprint("inbox:", sender)
	var starts []time.Duration
	for first := range queue {
		starts = append(starts[:0], first)
		for len(queue) > 0 {
			starts = append(starts, <-queue)
		}
		for range starts {
			client.Send("XADD", stream, "*", "body", body())
		}
		if *redisWait {
			client.Send("WAIT", 1, 0)
		}
		replies, err := redis.Values(client.Do(""))
		check("run a pipeline", err)
		for _, reply := range replies {
			err, _ := reply.(error)
			check("append to a stream", err)
		}
		for _, start := range starts {
			l.acked(sender, start)
		}
	}
}
