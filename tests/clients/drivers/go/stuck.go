// Group members with default timeouts that never get past a record with the value `bad`.
package main

import (
	"context"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

type stuckFranz struct {
	*franzMember
	// blocks makes the member stop polling instead of seeking back.
	blocks bool
}

func (f *franz) JoinStuck(request Request) (Consumer, error) {
	options := []kgo.Opt{kgo.ConsumerGroup(request.Group), kgo.ConsumeTopics(request.Topics...), kgo.AutoCommitMarks()}
	if strings.Contains(request.Style, "consumer") {
		options = append(options, kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))
	} else if !strings.Contains(request.Style, "cooperative") {
		options = append(options, kgo.Balancers(kgo.RangeBalancer()))
	}
	if strings.Contains(request.Style, "static") {
		options = append(options, kgo.InstanceID(request.Name))
	}
	if request.Style != "blocked" {
		// Otherwise the client can rejoin between a poll and the seek, which then returns to the old position.
		options = append(options, kgo.BlockRebalanceOnPoll())
	}
	ctx, cancel := context.WithCancel(context.Background())
	client, err := f.open(options...)
	return stuckFranz{&franzMember{client, false, cancel, ctx}, request.Style == "blocked"}, err
}

func (m stuckFranz) Run(seen func(Record)) error {
	for m.ctx.Err() == nil {
		m.client.PollRecords(m.ctx, 1).EachRecord(func(record *kgo.Record) {
			switch {
			case string(record.Value) != "bad":
				seen(fromFranz(record))
				m.client.MarkCommitRecords(record)
			case m.blocks:
				<-m.ctx.Done()
			default:
				// SetOffsets discards the marks.
				_ = m.client.CommitMarkedOffsets(m.ctx)
				back := map[int32]kgo.EpochOffset{record.Partition: {Epoch: -1, Offset: record.Offset}}
				m.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{record.Topic: back})
				time.Sleep(100 * time.Millisecond)
			}
		})
		m.client.AllowRebalance()
	}
	return nil
}

type stuckSarama struct{ *saramaMember }

func (s *saramaClient) JoinStuck(request Request) (Consumer, error) {
	config := s.config()
	if strings.Contains(request.Style, "static") {
		config.Consumer.Group.InstanceId = request.Name
	}
	group, err := sarama.NewConsumerGroup(s.seeds, request.Group, config)
	ctx, cancel := context.WithCancel(context.Background())
	return stuckSarama{&saramaMember{group: group, topics: request.Topics, ctx: ctx, cancel: cancel}}, err
}

func (m stuckSarama) Run(seen func(Record)) error {
	m.seen = seen
	for m.ctx.Err() == nil {
		if err := m.group.Consume(m.ctx, m.topics, m); err != nil {
			return err
		}
	}
	return nil
}

func (m stuckSarama) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		if string(message.Value) == "bad" {
			<-session.Context().Done()
			break
		}
		m.seen(fromSarama(message))
		session.MarkMessage(message, "")
	}
	return nil
}
