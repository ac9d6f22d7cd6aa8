package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"
)

// kafkaGo is the driver for the Reader and Writer of segmentio/kafka-go.
type kafkaGo struct {
	seeds     []string
	dialer    kafka.Dialer
	transport *kafka.Transport
	attempts  int
}

func openKafkaGo(request Request) (Library, error) {
	config, err := request.Login.tls()
	if err != nil {
		return nil, err
	}
	mechanism, err := kafkaGoMechanism(request.Login)
	seeds := strings.Split(request.Bootstrap, ",")
	metadataTTL, attempts := time.Second, 100
	if request.Defaults {
		metadataTTL, attempts = 0, 0
	}
	return &kafkaGo{
		seeds:     seeds,
		dialer:    kafka.Dialer{Timeout: 10 * time.Second, TLS: config, SASLMechanism: mechanism},
		transport: &kafka.Transport{TLS: config, SASL: mechanism, MetadataTTL: metadataTTL},
		attempts:  attempts,
	}, err
}

func kafkaGoMechanism(login *Login) (sasl.Mechanism, error) {
	switch cmp.Or(login, &Login{}).Mechanism {
	case "":
		return nil, nil
	case "PLAIN":
		return plain.Mechanism{Username: login.User, Password: login.Password}, nil
	case "SCRAM-SHA-256":
		return scram.Mechanism(scram.SHA256, login.User, login.Password)
	case "SCRAM-SHA-512":
		return scram.Mechanism(scram.SHA512, login.User, login.Password)
	}
	return nil, errors.ErrUnsupported
}

func (k *kafkaGo) Code(err error) any {
	var known kafka.Error
	var refused kafka.WriteErrors
	if errors.As(err, &refused) {
		err = errors.Join(refused...)
	}
	if errors.As(err, &known) {
		return int(known)
	}
	return nil
}

// Produce returns no offsets, because WriteMessages does not report them.
func (k *kafkaGo) Produce(request Request) (any, error) {
	writer := &kafka.Writer{
		Addr: kafka.TCP(k.seeds...), Transport: k.transport, Topic: request.Topic, RequiredAcks: kafka.RequireAll,
		AllowAutoTopicCreation: true, BatchTimeout: 10 * time.Millisecond, MaxAttempts: k.attempts,
	}
	defer writer.Close()
	if acks, given := request.Acks.(float64); given {
		writer.RequiredAcks = kafka.RequiredAcks(acks)
	}
	if err := writer.Compression.UnmarshalText([]byte(cmp.Or(request.Codec, "none"))); err != nil {
		return nil, err
	}
	if request.hasPartitions() {
		writer.Balancer = kafka.BalancerFunc(func(message kafka.Message, _ ...int) int { return message.Partition })
	}
	messages := make([]kafka.Message, len(request.Records))
	for i, record := range request.Records {
		messages[i] = toKafkaGo(record)
	}
	ctx, cancel := patient()
	defer cancel()
	for {
		// The writer sends nothing until it knows the topic, and leaves this retry to the application.
		err := writer.WriteMessages(ctx, messages...)
		if ctx.Err() != nil || (err != kafka.UnknownTopicOrPartition && err != kafka.LeaderNotAvailable) {
			return nil, err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func toKafkaGo(record Record) kafka.Message {
	message := kafka.Message{Key: record.Key, Value: record.Value}
	if record.Partition != nil {
		message.Partition = int(*record.Partition)
	}
	if record.Timestamp != nil {
		message.Time = time.UnixMilli(*record.Timestamp)
	}
	for _, header := range record.Headers {
		message.Headers = append(message.Headers, kafka.Header{Key: header.Name, Value: header.Value})
	}
	return message
}

func fromKafkaGo(message kafka.Message) Record {
	partition, at := int32(message.Partition), message.Time.UnixMilli()
	seen := Record{
		Topic: message.Topic, Partition: &partition, Offset: message.Offset, Key: message.Key, Value: message.Value,
		Headers: []Header{}, Timestamp: &at, TimestampType: -1,
	}
	for _, header := range message.Headers {
		// The reader returns nil for an empty value.
		seen.Headers = append(seen.Headers, Header{header.Key, append([]byte{}, header.Value...)})
	}
	return seen
}

func (k *kafkaGo) readerConfig(request Request) kafka.ReaderConfig {
	dialer := k.dialer
	dialer.ClientID = request.Name
	// The wait is short, because closing a reader waits for its last fetch.
	config := kafka.ReaderConfig{Brokers: k.seeds, Dialer: &dialer, MaxWait: time.Second, MaxAttempts: 100}
	if !request.readsUncommitted() {
		config.IsolationLevel = kafka.ReadCommitted
	}
	return config
}

func (k *kafkaGo) Consume(request Request) (any, error) {
	if len(request.Partitions) != 1 {
		return nil, fmt.Errorf("a reader without a group has one partition, not %v", request.Partitions)
	}
	config := k.readerConfig(request)
	config.Topic, config.Partition = request.Topic, int(request.Partitions[0])
	reader := kafka.NewReader(config)
	defer func() { go reader.Close() }()
	from := kafka.FirstOffset
	if offset, given := request.Start.(float64); given {
		from = int64(offset)
	} else if request.Start == "latest" {
		from = kafka.LastOffset
	}
	if err := reader.SetOffset(from); err != nil {
		return nil, err
	}
	ctx, cancel := patient()
	defer cancel()
	seen := []Record{}
	for len(seen) < request.Count {
		message, err := reader.ReadMessage(ctx)
		if err != nil {
			return nil, err
		}
		seen = append(seen, fromKafkaGo(message))
	}
	return seen, nil
}

func (k *kafkaGo) Offsets(request Request) (any, error) {
	ctx, cancel := patient()
	defer cancel()
	leader, err := k.dialer.DialLeader(ctx, "tcp", k.seeds[0], request.Topic, int(request.Partition))
	if err != nil {
		return nil, err
	}
	defer leader.Close()
	switch request.At {
	case "earliest":
		return leader.ReadFirstOffset()
	case "latest":
		return leader.ReadLastOffset()
	}
	offset, err := leader.ReadOffset(time.UnixMilli(int64(request.At.(float64))))
	if offset < 0 {
		return nil, err
	}
	return offset, err
}

func (k *kafkaGo) Committed(Request) (any, error) { return nil, errors.ErrUnsupported }

func (k *kafkaGo) Transaction(Request) (any, error) { return nil, errors.ErrUnsupported }

func (k *kafkaGo) JoinStuck(Request) (Consumer, error) { return nil, errors.ErrUnsupported }

// kafkaGoMember is a member of a group. It always commits automatically.
type kafkaGoMember struct {
	reader *kafka.Reader
	ctx    context.Context
	cancel context.CancelFunc
}

func (k *kafkaGo) Join(request Request) (Consumer, error) {
	config := k.readerConfig(request)
	config.GroupID, config.GroupTopics = request.Group, request.Topics
	config.SessionTimeout = time.Duration(request.SessionMs) * time.Millisecond
	config.HeartbeatInterval, config.CommitInterval = request.interval(), request.interval()
	config.JoinGroupBackoff = request.interval()
	ctx, cancel := context.WithCancel(context.Background())
	return kafkaGoMember{kafka.NewReader(config), ctx, cancel}, nil
}

func (m kafkaGoMember) Run(seen func(Record)) error {
	for m.ctx.Err() == nil {
		// After an error, read again as an application would, because the broker may be down for a while.
		if message, err := m.reader.ReadMessage(m.ctx); err == nil {
			seen(fromKafkaGo(message))
		}
	}
	return nil
}

func (m kafkaGoMember) Commit(Request) error { return errors.ErrUnsupported }

func (m kafkaGoMember) Leave() error {
	m.cancel()
	return m.reader.Close()
}
