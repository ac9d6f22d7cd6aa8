// The franz-go and Sarama clients of test_vanished_node.py, which describes the arguments and the output.
// It is built in the Go module of tests/clients/drivers/go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

const topic, interval, dialTimeout = "pauses", 500 * time.Millisecond, 2 * time.Second

var (
	library, bootstrap, name = os.Args[1], os.Args[2], os.Args[3]
	timeout                  = must(time.ParseDuration(os.Args[4] + "ms"))
	forever                  = context.Background()
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func report(role string, partition int32, value any, err error) {
	if err != nil {
		log.Println(role, err)
	} else {
		fmt.Println(role, partition, value)
	}
}

func produce(send func(partition int32, value string)) {
	for number := 0; ; number++ {
		for partition := range int32(3) {
			send(partition, fmt.Sprintf("%s/%d/%d", name, partition, number))
		}
		time.Sleep(interval)
	}
}

func newFranz(options ...kgo.Opt) *kgo.Client {
	if timeout > 0 {
		options = append(options, kgo.RequestTimeoutOverhead(timeout/2), kgo.ProduceRequestTimeout(timeout/2),
			kgo.FetchMaxWait(time.Second), kgo.MetadataMinAge(time.Second), kgo.DialTimeout(dialTimeout))
	}
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(bootstrap))...))
}

func runFranz() {
	// kafka-python needs another package for snappy, which is the default here.
	producer := newFranz(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	go produce(func(partition int32, value string) {
		record := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
		producer.Produce(forever, record, func(_ *kgo.Record, err error) { report("producer", partition, value, err) })
	})
	consumer := newFranz(kgo.ConsumeTopics(topic), kgo.ConsumerGroup(name), kgo.DisableAutoCommit())
	for range time.Tick(interval) {
		fetches := consumer.PollFetches(forever)
		err := consumer.CommitUncommittedOffsets(forever)
		fetches.EachRecord(func(record *kgo.Record) { report("consumer", record.Partition, "-", err) })
	}
}

type handler struct{}

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		if len(claim.Messages()) == 0 {
			session.Commit()
			report("consumer", message.Partition, "-", nil)
		}
	}
	return nil
}

func runSarama() {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks, config.Producer.Return.Successes = sarama.WaitForAll, true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Consumer.Offsets.AutoCommit.Enable = false
	if timeout > 0 {
		config.Net.ReadTimeout, config.Net.DialTimeout, config.Producer.Timeout = timeout, dialTimeout, timeout-time.Second
		config.Producer.Idempotent, config.Net.MaxOpenRequests, config.Producer.Retry.Max = true, 1, 100
	}
	producer := must(sarama.NewAsyncProducer([]string{bootstrap}, config))
	go produce(func(partition int32, value string) {
		producer.Input() <- &sarama.ProducerMessage{Topic: topic, Partition: partition, Value: sarama.StringEncoder(value)}
	})
	go func() {
		group := must(sarama.NewConsumerGroup([]string{bootstrap}, name, config))
		for range time.Tick(interval) {
			log.Println("session ended:", group.Consume(forever, []string{topic}, handler{}))
		}
	}()
	for {
		select {
		case message := <-producer.Successes():
			report("producer", message.Partition, message.Value, nil)
		case err := <-producer.Errors():
			log.Println(err)
		}
	}
}

func main() {
	map[string]func(){"franz-go": runFranz, "sarama": runSarama}[library]()
}
