package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// untilInputEnds returns a context that is canceled when standard input closes.
func untilInputEnds() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	return ctx
}

func shareConsumer(bootstrap, group, topic string, more ...kgo.Opt) *kgo.Client {
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.ShareGroup(group), kgo.ConsumeTopics(topic)}
	client, err := kgo.NewClient(append(options, more...)...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

// shareWorker runs a franz-go share consumer that behaves as described for `Worker` in harness/shares.py.
func shareWorker(arguments []string) {
	ctx, client := untilInputEnds(), shareConsumer(arguments[0], arguments[1], arguments[2], kgo.FetchMaxWait(500*time.Millisecond))
	defer client.Close()
	for ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
			value := string(record.Value)
			fmt.Println(value, record.DeliveryCount())
			switch {
			case strings.HasPrefix(value, "reject"):
				record.Ack(kgo.AckReject)
			case strings.HasPrefix(value, "release") && record.DeliveryCount() == 1:
				record.Ack(kgo.AckRelease)
			default:
				record.Ack(kgo.AckAccept)
			}
		})
		client.FlushAcks(context.Background())
	}
}

// shareCrowd runs many share consumers that accept every record, for the benchmark. Every second it prints how many
// consumers have received a record, and the total number of records.
func shareCrowd(arguments []string) {
	count, err := strconv.Atoi(arguments[3])
	if err != nil {
		log.Fatal(err)
	}
	ctx := untilInputEnds()
	var served, records atomic.Int64
	for number := range count {
		go func() {
			time.Sleep(time.Duration(number) * 10 * time.Millisecond)
			// The Java client's default wait.
			client := shareConsumer(arguments[0], arguments[1], arguments[2], kgo.FetchMaxWait(500*time.Millisecond))
			for isServed := false; ctx.Err() == nil; {
				// Each poll accepts the records of the previous poll.
				got := client.PollFetches(ctx).NumRecords()
				records.Add(int64(got))
				if got > 0 && !isServed {
					isServed = true
					served.Add(1)
				}
			}
		}()
	}
	for ctx.Err() == nil {
		fmt.Println(served.Load(), records.Load())
		time.Sleep(time.Second)
	}
}
