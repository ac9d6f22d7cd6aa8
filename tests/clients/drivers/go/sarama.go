package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

// saramaClient is the driver for Sarama, configured for a specific Kafka version.
type saramaClient struct {
	seeds         []string
	login         *Login
	tls           *tls.Config
	version       sarama.KafkaVersion
	producers     map[string]sarama.SyncProducer
	transactional map[string]sarama.SyncProducer
	// defaults keeps the library's retries and metadata refresh.
	defaults bool
}

func openSarama(request Request) (Library, error) {
	version, err := sarama.ParseKafkaVersion(request.Version)
	if err != nil {
		return nil, err
	}
	config, err := request.Login.tls()
	seeds := strings.Split(request.Bootstrap, ",")
	return &saramaClient{seeds, request.Login, config, version, map[string]sarama.SyncProducer{}, map[string]sarama.SyncProducer{}, request.Defaults}, err
}

func (s *saramaClient) Code(err error) any {
	var known sarama.KError
	var refused sarama.ProducerErrors
	if errors.As(err, &refused) && len(refused) > 0 {
		err = refused[0].Err
	}
	if errors.As(err, &known) {
		return int16(known)
	}
	return nil
}

func (s *saramaClient) config() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = s.version
	if !s.defaults {
		config.Metadata.Retry.Max = 100
		config.Producer.Retry.Max = 100
		config.Metadata.RefreshFrequency = 5 * time.Second
	}
	config.Producer.Return.Successes = true
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Net.TLS.Enable, config.Net.TLS.Config = s.tls != nil, s.tls
	if s.login != nil && s.login.Mechanism != "" {
		sasl := &config.Net.SASL
		sasl.Enable, sasl.Mechanism = true, sarama.SASLMechanism(s.login.Mechanism)
		sasl.User, sasl.Password, sasl.TokenProvider = s.login.User, s.login.Password, s
		sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{mechanism: s.login.Mechanism} }
	}
	return config
}

// Token is called for each authentication.
func (s *saramaClient) Token() (*sarama.AccessToken, error) {
	token, err := os.ReadFile(s.login.Token)
	return &sarama.AccessToken{Token: string(token)}, err
}

// saramaScram implements SCRAM with a separate library, as in Sarama's examples.
type saramaScram struct {
	mechanism string
	*scram.ClientConversation
}

func (s *saramaScram) Begin(user, password, authorization string) error {
	hash := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}[s.mechanism]
	client, err := hash.NewClient(user, password, authorization)
	if err == nil {
		s.ClientConversation = client.NewConversation()
	}
	return err
}

var saramaCodecs = map[string]sarama.CompressionCodec{
	"": sarama.CompressionNone, "none": sarama.CompressionNone, "gzip": sarama.CompressionGZIP,
	"snappy": sarama.CompressionSnappy, "lz4": sarama.CompressionLZ4, "zstd": sarama.CompressionZSTD,
}

func idempotent(config *sarama.Config) {
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
}

func (s *saramaClient) producerConfig(request Request) *sarama.Config {
	config := s.config()
	if request.hasPartitions() {
		config.Producer.Partitioner = sarama.NewManualPartitioner
	}
	return config
}

func (s *saramaClient) producer(request Request) (sarama.SyncProducer, error) {
	config, key := s.producerConfig(request), fmt.Sprint(request.Codec, request.hasPartitions())
	config.Producer.Compression = saramaCodecs[request.Codec]
	switch acks := request.Acks.(type) {
	case float64:
		config.Producer.RequiredAcks = sarama.RequiredAcks(acks)
		key += map[bool]string{true: " none", false: " one"}[acks == 0]
	case string:
		config.Producer.RequiredAcks = sarama.WaitForAll
		key += " all"
	}
	if request.Idempotent != nil && *request.Idempotent {
		idempotent(config)
		key += " idempotent"
	}
	if known := s.producers[key]; known != nil {
		return known, nil
	}
	made, err := sarama.NewSyncProducer(s.seeds, config)
	s.producers[key] = made
	return made, err
}

func encoder(data []byte) sarama.Encoder {
	if data == nil {
		return nil
	}
	return sarama.ByteEncoder(data)
}

func toSarama(topic string, records []Record) []*sarama.ProducerMessage {
	made := make([]*sarama.ProducerMessage, len(records))
	for i, record := range records {
		made[i] = &sarama.ProducerMessage{Topic: topic, Key: encoder(record.Key), Value: encoder(record.Value)}
		if record.Partition != nil {
			made[i].Partition = *record.Partition
		}
		if record.Timestamp != nil {
			made[i].Timestamp = time.UnixMilli(*record.Timestamp)
		}
		for _, header := range record.Headers {
			made[i].Headers = append(made[i].Headers, sarama.RecordHeader{Key: []byte(header.Name), Value: header.Value})
		}
	}
	return made
}

func fromSarama(message *sarama.ConsumerMessage) Record {
	at := message.Timestamp.UnixMilli()
	seen := Record{
		Topic: message.Topic, Partition: &message.Partition, Offset: message.Offset, Key: message.Key, Value: message.Value,
		Headers: []Header{}, Timestamp: &at, TimestampType: -1,
	}
	for _, header := range message.Headers {
		seen.Headers = append(seen.Headers, Header{string(header.Key), header.Value})
	}
	return seen
}

func (s *saramaClient) Produce(request Request) (any, error) {
	producer, err := s.producer(request)
	if err != nil {
		return nil, err
	}
	messages := toSarama(request.Topic, request.Records)
	if err := producer.SendMessages(messages); err != nil {
		return nil, err
	}
	places := [][2]any{}
	for _, message := range messages {
		place := [2]any{message.Partition, message.Offset}
		if request.Acks == 0.0 {
			place[1] = nil
		}
		places = append(places, place)
	}
	return places, nil
}

func (s *saramaClient) Consume(request Request) (any, error) {
	config := s.config()
	if request.readsUncommitted() {
		config.Consumer.IsolationLevel = sarama.ReadUncommitted
	}
	consumer, err := sarama.NewConsumer(s.seeds, config)
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	from := sarama.OffsetOldest
	if offset, given := request.Start.(float64); given {
		from = int64(offset)
	} else if request.Start == "latest" {
		from = sarama.OffsetNewest
	}
	messages := make(chan *sarama.ConsumerMessage)
	ended := make(chan struct{})
	defer close(ended)
	for _, partition := range request.Partitions {
		reader, err := consumer.ConsumePartition(request.Topic, partition, from)
		if err != nil {
			return nil, err
		}
		defer reader.AsyncClose()
		go func() {
			for message := range reader.Messages() {
				select {
				case messages <- message:
				case <-ended:
					return
				}
			}
		}()
	}
	seen, deadline := []Record{}, time.After(Patience)
	for len(seen) < request.Count {
		select {
		case message := <-messages:
			seen = append(seen, fromSarama(message))
		case <-deadline:
			return seen, nil
		}
	}
	return seen, nil
}

func (s *saramaClient) Offsets(request Request) (any, error) {
	client, err := sarama.NewClient(s.seeds, s.config())
	if err != nil {
		return nil, err
	}
	defer client.Close()
	at := sarama.OffsetNewest
	if milliseconds, given := request.At.(float64); given {
		at = int64(milliseconds)
	} else if request.At == "earliest" {
		at = sarama.OffsetOldest
	}
	offset, err := client.GetOffset(request.Topic, request.Partition, at)
	if offset < 0 {
		return nil, err
	}
	return offset, err
}

func (s *saramaClient) Committed(request Request) (any, error) {
	admin, err := sarama.NewClusterAdmin(s.seeds, s.config())
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	wanted := map[string][]int32{request.Topic: {request.Partition}}
	found, err := admin.ListConsumerGroupOffsets(request.Group, wanted)
	if err != nil {
		return nil, err
	}
	block := found.GetBlock(request.Topic, request.Partition)
	if block == nil || block.Offset < 0 {
		return [2]any{}, nil
	}
	return [2]any{block.Offset, block.Metadata}, nil
}

func (s *saramaClient) Transaction(request Request) (any, error) {
	producer := s.transactional[request.ID]
	if producer == nil {
		config := s.producerConfig(request)
		idempotent(config)
		config.Producer.Transaction.ID = request.ID
		var err error
		if producer, err = sarama.NewSyncProducer(s.seeds, config); err != nil {
			return nil, err
		}
		s.transactional[request.ID] = producer
	}
	if err := producer.BeginTxn(); err != nil {
		return nil, err
	}
	if err := producer.SendMessages(toSarama(request.Topic, request.Records)); err != nil {
		return nil, err
	}
	if request.Commit {
		return nil, producer.CommitTxn()
	}
	return nil, producer.AbortTxn()
}

// saramaMember is a member of a group.
type saramaMember struct {
	group   sarama.ConsumerGroup
	auto    bool
	topics  []string
	seen    func(Record)
	lock    sync.Mutex
	session sarama.ConsumerGroupSession
	ctx     context.Context
	cancel  context.CancelFunc
}

func (s *saramaClient) Join(request Request) (Consumer, error) {
	config := s.config()
	config.ClientID = request.Name
	config.Consumer.Group.Session.Timeout = time.Duration(request.SessionMs) * time.Millisecond
	config.Consumer.Group.Heartbeat.Interval = request.interval()
	config.Consumer.Offsets.AutoCommit.Enable = request.autoCommit()
	config.Consumer.Offsets.AutoCommit.Interval = request.interval()
	group, err := sarama.NewConsumerGroup(s.seeds, request.Group, config)
	ctx, cancel := context.WithCancel(context.Background())
	return &saramaMember{group: group, auto: request.autoCommit(), topics: request.Topics, ctx: ctx, cancel: cancel}, err
}

func (m *saramaMember) Run(seen func(Record)) error {
	m.seen = seen
	for m.ctx.Err() == nil {
		err := m.group.Consume(m.ctx, m.topics, m)
		if errors.Is(err, sarama.ErrClosedConsumerGroup) {
			return nil
		}
		if err != nil {
			// Retry as an application would, because the broker may be down for a while.
			time.Sleep(100 * time.Millisecond)
		}
	}
	return nil
}

func (m *saramaMember) Setup(session sarama.ConsumerGroupSession) error {
	m.lock.Lock()
	defer m.lock.Unlock()
	m.session = session
	return nil
}

func (m *saramaMember) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *saramaMember) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		m.seen(fromSarama(message))
		if m.auto {
			session.MarkMessage(message, "")
		}
	}
	return nil
}

func (m *saramaMember) Commit(request Request) error {
	m.lock.Lock()
	defer m.lock.Unlock()
	for _, one := range request.Offsets {
		m.session.MarkOffset(one[0].(string), int32(one[1].(float64)), int64(one[2].(float64)), request.Metadata)
	}
	m.session.Commit()
	return nil
}

func (m *saramaMember) Leave() error {
	m.cancel()
	return m.group.Close()
}
