package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// franz is the driver for franz-go.
type franz struct {
	seeds         []string
	login         []kgo.Opt
	producers     map[string]*kgo.Client
	transactional map[string]*kgo.Client
}

func openFranz(request Request) (Library, error) {
	login, err := franzLogin(request.Login)
	seeds := strings.Split(request.Bootstrap, ",")
	return &franz{seeds, login, map[string]*kgo.Client{}, map[string]*kgo.Client{}}, err
}

func franzLogin(login *Login) ([]kgo.Opt, error) {
	config, err := login.tls()
	if login == nil || err != nil {
		return nil, err
	}
	options := []kgo.Opt{}
	if config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	password := scram.Auth{User: login.User, Pass: login.Password}
	switch login.Mechanism {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: login.User, Pass: login.Password}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(password.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(password.AsSha512Mechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Oauth(func(context.Context) (oauth.Auth, error) {
			token, err := os.ReadFile(login.Token)
			return oauth.Auth{Token: string(token)}, err
		})))
	}
	return options, nil
}

func patient() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), Patience)
}

func (f *franz) open(options ...kgo.Opt) (*kgo.Client, error) {
	options = append(options, f.login...)
	defaults := []kgo.Opt{kgo.SeedBrokers(f.seeds...), kgo.FetchIsolationLevel(kgo.ReadCommitted())}
	return kgo.NewClient(append(defaults, options...)...)
}

func (f *franz) Code(err error) any {
	var known *kerr.Error
	if errors.As(err, &known) {
		return known.Code
	}
	return nil
}

var franzCodecs = map[string]kgo.CompressionCodec{
	"": kgo.NoCompression(), "none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

func (f *franz) openProducer(request Request, options ...kgo.Opt) (*kgo.Client, error) {
	if request.hasPartitions() {
		options = append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	return f.open(options...)
}

func (f *franz) producer(request Request) (*kgo.Client, error) {
	acks, _ := request.Acks.(float64)
	all := request.Acks == nil || request.Acks == "all"
	idempotent := all && (request.Idempotent == nil || *request.Idempotent)
	key := fmt.Sprint(request.Codec, all, acks, idempotent, request.hasPartitions())
	if known := f.producers[key]; known != nil {
		return known, nil
	}
	options := []kgo.Opt{
		kgo.ProducerBatchCompression(franzCodecs[request.Codec]),
		kgo.AllowAutoTopicCreation(), kgo.UnknownTopicRetries(-1),
		// Keeps the records of one call in one batch.
		kgo.ProducerLinger(20 * time.Millisecond),
	}
	if !all {
		ack := kgo.NoAck()
		if acks == 1 {
			ack = kgo.LeaderAck()
		}
		options = append(options, kgo.RequiredAcks(ack))
	}
	if !idempotent {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	made, err := f.openProducer(request, options...)
	f.producers[key] = made
	return made, err
}

func toFranz(topic string, records []Record) []*kgo.Record {
	made := make([]*kgo.Record, len(records))
	for i, record := range records {
		made[i] = &kgo.Record{Topic: topic, Key: record.Key, Value: record.Value}
		if record.Partition != nil {
			made[i].Partition = *record.Partition
		}
		if record.Timestamp != nil {
			made[i].Timestamp = time.UnixMilli(*record.Timestamp)
		}
		for _, header := range record.Headers {
			made[i].Headers = append(made[i].Headers, kgo.RecordHeader{Key: header.Name, Value: header.Value})
		}
	}
	return made
}

func fromFranz(record *kgo.Record) Record {
	at := record.Timestamp.UnixMilli()
	seen := Record{
		Topic: record.Topic, Partition: &record.Partition, Offset: record.Offset, Key: record.Key, Value: record.Value,
		Headers: []Header{}, Timestamp: &at, TimestampType: int(record.Attrs.TimestampType()),
	}
	for _, header := range record.Headers {
		seen.Headers = append(seen.Headers, Header{header.Key, header.Value})
	}
	return seen
}

func (f *franz) Produce(request Request) (any, error) {
	client, err := f.producer(request)
	if err != nil {
		return nil, err
	}
	ctx, cancel := patient()
	defer cancel()
	places := [][2]any{}
	for _, result := range client.ProduceSync(ctx, toFranz(request.Topic, request.Records)...) {
		if result.Err != nil {
			return nil, result.Err
		}
		place := [2]any{result.Record.Partition, result.Record.Offset}
		if request.Acks == 0.0 {
			place[1] = nil
		}
		places = append(places, place)
	}
	return places, nil
}

func (f *franz) Consume(request Request) (any, error) {
	from := kgo.NewOffset().AtStart()
	if offset, given := request.Start.(float64); given {
		from = kgo.NewOffset().At(int64(offset))
	} else if request.Start == "latest" {
		from = kgo.NewOffset().AtEnd()
	}
	partitions := map[int32]kgo.Offset{}
	for _, partition := range request.Partitions {
		partitions[partition] = from
	}
	options := []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{request.Topic: partitions})}
	if request.readsUncommitted() {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadUncommitted()))
	}
	client, err := f.open(options...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := patient()
	defer cancel()
	seen := []Record{}
	for len(seen) < request.Count && ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		fetches.EachRecord(func(record *kgo.Record) { seen = append(seen, fromFranz(record)) })
	}
	return seen, nil
}

func (f *franz) admin() (*kadm.Client, error) {
	client, err := f.open()
	if err != nil {
		return nil, err
	}
	return kadm.NewClient(client), nil
}

func (f *franz) Offsets(request Request) (any, error) {
	admin, err := f.admin()
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	ctx, cancel := patient()
	defer cancel()
	var found kadm.ListedOffsets
	switch at := request.At.(type) {
	case float64:
		found, err = admin.ListOffsetsAfterMilli(ctx, int64(at), request.Topic)
	default:
		if at == "earliest" {
			found, err = admin.ListStartOffsets(ctx, request.Topic)
		} else {
			found, err = admin.ListEndOffsets(ctx, request.Topic)
		}
	}
	if err != nil {
		return nil, err
	}
	place, _ := found.Lookup(request.Topic, request.Partition)
	if _, byTime := request.At.(float64); byTime && place.Timestamp < 0 {
		return nil, place.Err // no record has such a late timestamp
	}
	return place.Offset, place.Err
}

func (f *franz) Committed(request Request) (any, error) {
	admin, err := f.admin()
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	ctx, cancel := patient()
	defer cancel()
	found, err := admin.FetchOffsets(ctx, request.Group)
	if err != nil {
		return nil, err
	}
	place, there := found.Lookup(request.Topic, request.Partition)
	if !there || place.At < 0 {
		return [2]any{}, place.Err
	}
	return [2]any{place.At, place.Metadata}, place.Err
}

func (f *franz) Transaction(request Request) (any, error) {
	client := f.transactional[request.ID]
	if client == nil {
		var err error
		client, err = f.openProducer(request, kgo.TransactionalID(request.ID))
		if err != nil {
			return nil, err
		}
		f.transactional[request.ID] = client
	}
	ctx, cancel := patient()
	defer cancel()
	if err := client.BeginTransaction(); err != nil {
		return nil, err
	}
	if err := client.ProduceSync(ctx, toFranz(request.Topic, request.Records)...).FirstErr(); err != nil {
		return nil, err
	}
	return nil, client.EndTransaction(ctx, kgo.TransactionEndTry(request.Commit))
}

// franzMember is a member of a group.
type franzMember struct {
	client *kgo.Client
	auto   bool
	cancel context.CancelFunc
	ctx    context.Context
}

func (f *franz) Join(request Request) (Consumer, error) {
	options := []kgo.Opt{
		kgo.ConsumerGroup(request.Group), kgo.ConsumeTopics(request.Topics...), kgo.ClientID(request.Name),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.HeartbeatInterval(request.interval()),
		kgo.SessionTimeout(time.Duration(request.SessionMs) * time.Millisecond), kgo.MetadataMaxAge(5 * time.Second),
		kgo.AutoCommitInterval(request.interval()),
	}
	ctx, cancel := context.WithCancel(context.Background())
	if request.Protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))
	}
	if !request.autoCommit() {
		options = append(options, kgo.DisableAutoCommit())
	}
	client, err := f.open(options...)
	return &franzMember{client, request.autoCommit(), cancel, ctx}, err
}

func (m *franzMember) Run(seen func(Record)) error {
	for {
		fetches := m.client.PollFetches(m.ctx)
		if m.ctx.Err() != nil || fetches.IsClientClosed() {
			return nil
		}
		// Fetch errors are ignored, because the library also reports those that it recovers from.
		fetches.EachRecord(func(record *kgo.Record) { seen(fromFranz(record)) })
	}
}

func (m *franzMember) Commit(request Request) error {
	ctx, cancel := patient()
	defer cancel()
	offsets := map[string]map[int32]kgo.EpochOffset{}
	for _, one := range request.Offsets {
		topic, partition, offset := one[0].(string), int32(one[1].(float64)), int64(one[2].(float64))
		if offsets[topic] == nil {
			offsets[topic] = map[int32]kgo.EpochOffset{}
		}
		offsets[topic][partition] = kgo.EpochOffset{Epoch: -1, Offset: offset}
	}
	ctx = kgo.PreCommitFnContext(ctx, func(commit *kmsg.OffsetCommitRequest) error {
		for _, topic := range commit.Topics {
			for i := range topic.Partitions {
				topic.Partitions[i].Metadata = &request.Metadata
			}
		}
		return nil
	})
	var failed error
	m.client.CommitOffsetsSync(ctx, offsets,
		func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, answer *kmsg.OffsetCommitResponse, err error) {
			failed = err
			for _, topic := range answer.Topics {
				for _, partition := range topic.Partitions {
					failed = errors.Join(failed, kerr.ErrorForCode(partition.ErrorCode))
				}
			}
		})
	return failed
}

func (m *franzMember) Leave() error {
	ctx, cancel := patient()
	defer cancel()
	m.cancel()
	if m.auto {
		if err := m.client.CommitUncommittedOffsets(ctx); err != nil {
			return err
		}
	}
	err := m.client.LeaveGroupContext(ctx)
	m.client.Close()
	return err
}
