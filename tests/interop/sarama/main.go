// A member of a consumer group that uses sarama. ../kafka_consumer.py describes its output.
//
// Usage: main BROKERS NAME SECRET
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/Shopify/sarama"
)

const topic, group = "messages", "interop"

func emit(key string, value any) {
	line, _ := json.Marshal(map[string]any{key: value})
	os.Stdout.Write(append(line, '\n'))
}

type member struct{ client sarama.Client }

func (member) Setup(session sarama.ConsumerGroupSession) error {
	emit("assigned", append([]int32{}, session.Claims()[topic]...))
	return nil
}

func (member) Cleanup(sarama.ConsumerGroupSession) error {
	emit("assigned", []int32{})
	return nil
}

// sarama commits in the background and does not report success, so this asks the coordinator.
func (m member) isCommitted(partition int32, offset int64) bool {
	coordinator, err := m.client.Coordinator(group)
	if err != nil {
		return false
	}
	request := &sarama.OffsetFetchRequest{ConsumerGroup: group, Version: 1}
	request.AddPartition(topic, partition)
	response, err := coordinator.FetchOffset(request)
	return err == nil && response.GetBlock(topic, partition).Offset == offset
}

func (m member) ConsumeClaim(session sarama.ConsumerGroupSession,
	claim sarama.ConsumerGroupClaim) error {
	ticker := time.NewTicker(200 * time.Millisecond)
	defer ticker.Stop()
	var uncommitted int64
	for {
		select {
		case message, ok := <-claim.Messages():
			if !ok {
				return nil
			}
			emit("record", []any{message.Partition, message.Offset})
			session.MarkMessage(message, "")
			uncommitted = message.Offset + 1
		case <-ticker.C:
			if uncommitted > 0 && m.isCommitted(claim.Partition(), uncommitted) {
				emit("committed", []any{claim.Partition(), uncommitted})
				uncommitted = 0
			}
		}
	}
}

// consume returns after an error, because sarama 1.22 does not recover from all of them.
func consume(ctx context.Context, config *sarama.Config) error {
	client, err := sarama.NewClient(strings.Split(os.Args[1], ","), config)
	if err != nil {
		return err
	}
	defer client.Close()
	consumers, err := sarama.NewConsumerGroupFromClient(group, client)
	if err != nil {
		return err
	}
	defer consumers.Close()
	for err == nil && ctx.Err() == nil {
		err = consumers.Consume(ctx, []string{topic}, member{client})
	}
	return err
}

func main() {
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Net.SASL.Enable = true
	config.Net.SASL.User, config.Net.SASL.Password = os.Args[2], os.Args[3]
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.CommitInterval = 100 * time.Millisecond
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = 300 * time.Millisecond
	config.Consumer.Group.Rebalance.Timeout = 10 * time.Second

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for ctx.Err() == nil {
		if err := consume(ctx, config); err != nil {
			log.Print(err)
			time.Sleep(300 * time.Millisecond)
		}
	}
}
