package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/etcdserver/etcdserverpb"
)

// dialEtcdLeader returns a new connection to the leader, which saves forwarding each request.
func dialEtcdLeader(servers []string) (client *clientv3.Client) {
	retry("connect to etcd", func() (err error) {
		for _, server := range servers {
			client, err = clientv3.New(clientv3.Config{Endpoints: []string{server}, TLS: tlsConfig()})
			if err != nil {
				return err
			}
			status, err := clientv3.RetryMaintenanceClient(client, client.ActiveConnection()).
				Status(context.Background(), &etcdserverpb.StatusRequest{})
			if err == nil && status.Leader == status.Header.MemberId {
				return nil
			}
			client.Close()
		}
		return errors.New("there is no leader")
	})
	return client
}

// connectEtcd stores each message under a new key. The keys ascend, which is the cheapest order for
// etcd's B+ tree.
func connectEtcd(l *load, servers []string) driver {
	var queues [publishers]chan time.Duration
	var key atomic.Int64
	key.Store(time.Now().UnixNano())
	connections := make([]*clientv3.Client, *shared)
	for i := range connections {
		connections[i] = dialEtcdLeader(servers)
	}
	for i := range queues {
		client := connections[i%*shared]
		queues[i] = make(chan time.Duration, perPublisher)
		for k := 0; k < perPublisher; k++ {
			go func(sender int) {
				for start := range queues[sender] {
					_, err := client.Put(context.Background(), fmt.Sprint(key.Add(1)), string(body()))
					check("put a key", err)
					l.acked(sender, start)
				}
			}(i)
		}
	}
	return driver{senders: publishers, depth: perPublisher,
		send: func(sender int, start time.Duration) { queues[sender] <- start }}
}
