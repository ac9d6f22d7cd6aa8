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

// Ends when the standard input does.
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

// A share consumer of franz-go, as `Worker` in harness/shares.py describes it.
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

// Many share consumers that accept all, for the benchmark. Prints each second how many have had a record, and how many
// records that were.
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
			// The wait of the Java client.
			client := shareConsumer(arguments[0], arguments[1], arguments[2], kgo.FetchMaxWait(500*time.Millisecond))
			for isServed := false; ctx.Err() == nil; {
				// A poll accepts the records of the last one.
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
