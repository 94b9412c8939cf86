// Consumers of the Go libraries with default settings. `applications.rs` describes arguments and output.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const markHeader = "towpath-test"

// running ends when the harness stops the program.
var running, stop = context.WithCancel(context.Background())

type member struct {
	brokers                      []string
	topic, name, group, assignor string
}

func (m member) reportHeader(key string, value []byte) {
	if key == markHeader {
		fmt.Printf("record %s %s\n", m.name, value)
	}
}

func (m member) reportError(err error) {
	if isStop := running.Err() != nil && errors.Is(err, context.Canceled); err != nil && !isStop {
		fmt.Printf("error %s %q\n", m.name, err)
	}
}

func main() {
	log.SetFlags(log.Lmicroseconds)
	sarama.Logger = log.Default()
	libraries := map[string]func(member) error{"sarama": withSarama, "franz-go": withFranzGo, "kafka-go": withKafkaGo}
	var members sync.WaitGroup
	for _, argument := range os.Args[4:] {
		fields := strings.Split(argument, ",")
		m := member{strings.Split(os.Args[2], ","), os.Args[3], fields[0], fields[1], fields[2]}
		members.Add(1)
		go func() {
			defer members.Done()
			m.reportError(libraries[os.Args[1]](m))
		}()
	}
	_, _ = fmt.Scanln()
	stop()
	members.Wait()
}

func withSarama(m member) error {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{saramaAssignors[m.assignor]()}
	group, err := sarama.NewConsumerGroup(m.brokers, m.group, config)
	if err != nil {
		return err
	}
	for running.Err() == nil {
		m.reportError(group.Consume(running, []string{m.topic}, m))
	}
	return group.Close()
}

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		for _, header := range message.Headers {
			m.reportHeader(string(header.Key), header.Value)
		}
		session.MarkMessage(message, "")
	}
	return nil
}

func withFranzGo(m member) error {
	assignor := map[string]kgo.GroupBalancer{
		"range":              kgo.RangeBalancer(),
		"roundrobin":         kgo.RoundRobinBalancer(),
		"sticky":             kgo.StickyBalancer(),
		"cooperative-sticky": kgo.CooperativeStickyBalancer(),
	}[m.assignor]
	logger := kgo.BasicLogger(log.Writer(), kgo.LogLevelInfo, func() string { return m.name + " " })
	client, err := kgo.NewClient(
		kgo.SeedBrokers(m.brokers...),
		kgo.ConsumerGroup(m.group),
		kgo.ConsumeTopics(m.topic),
		kgo.Balancers(assignor),
		kgo.WithLogger(logger),
	)
	if err != nil {
		return err
	}
	for running.Err() == nil {
		fetches := client.PollFetches(running)
		fetches.EachError(func(_ string, _ int32, err error) { m.reportError(err) })
		fetches.EachRecord(func(record *kgo.Record) {
			for _, header := range record.Headers {
				m.reportHeader(header.Key, header.Value)
			}
		})
	}
	// Auto-commit covers the records of a poll only once the next poll has begun.
	_ = client.CommitUncommittedOffsets(context.Background())
	client.Close()
	return nil
}

func withKafkaGo(m member) error {
	assignor := map[string]kafka.GroupBalancer{
		"range":         kafka.RangeGroupBalancer{},
		"roundrobin":    kafka.RoundRobinGroupBalancer{},
		"rack-affinity": kafka.RackAffinityGroupBalancer{Rack: "rack-1"},
	}[m.assignor]
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers:        m.brokers,
		GroupID:        m.group,
		Topic:          m.topic,
		GroupBalancers: []kafka.GroupBalancer{assignor},
		ErrorLogger:    log.New(log.Writer(), m.name+" ", log.Lmicroseconds),
	})
	for running.Err() == nil {
		// ReadMessage commits first, and drops the record if the commit returns an error. If only the response was
		// lost, the broker has stored the offset and never redelivers the record. So process first, and then commit.
		message, err := reader.FetchMessage(running)
		if err != nil {
			m.reportError(err)
			continue
		}
		for _, header := range message.Headers {
			m.reportHeader(header.Key, header.Value)
		}
		m.reportError(reader.CommitMessages(context.Background(), message))
	}
	return reader.Close()
}
