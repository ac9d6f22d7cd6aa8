// The equivalent of load.py for franz-go. It is built in the Go module of tests/clients/drivers/go.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func report(record *kgo.Record, what []byte) {
	var now unix.Timespec
	check(unix.ClockGettime(unix.CLOCK_MONOTONIC, &now))
	fmt.Printf("%.3f %d %d %s\n", float64(now.Nano())/1e9, record.Partition, record.Offset, what)
}

func consume(running context.Context, seeds kgo.Opt, topic, group string) {
	client := must(kgo.NewClient(seeds, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group),
		kgo.FetchIsolationLevel(kgo.ReadCommitted())))
	defer client.Close()
	for running.Err() == nil {
		client.PollFetches(running).EachRecord(func(record *kgo.Record) { report(record, record.Value) })
	}
}

func produce(running context.Context, seeds kgo.Opt, topic string, transactional bool, arguments []string) {
	partitions, name, pause := must(strconv.Atoi(arguments[0])), arguments[1], must(time.ParseDuration(arguments[2]+"s"))
	options := []kgo.Opt{seeds, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	// kafka-python needs another package for snappy, which is the default here.
	options = append(options, kgo.ProducerBatchCompression(kgo.GzipCompression()))
	if age, err := time.ParseDuration(os.Getenv("MILENA_TEST_METADATA_AGE_MS") + "ms"); err == nil {
		options = append(options, kgo.MetadataMinAge(age), kgo.MetadataMaxAge(age))
	}
	if transactional {
		patience := must(time.ParseDuration(os.Getenv("MILENA_TEST_PATIENCE") + "s"))
		options = append(options, kgo.TransactionalID(topic+"-"+name), kgo.TransactionTimeout(patience), kgo.RetryTimeout(patience))
	}
	client, forever, number := must(kgo.NewClient(options...)), context.Background(), 0
	acknowledge := func(record *kgo.Record) { report(record, record.Value[len(name)+1:]) }
	send := func(done func(*kgo.Record)) {
		record := &kgo.Record{Partition: int32(number % partitions), Value: fmt.Appendf(nil, "%s-%d", name, number)}
		client.Produce(forever, record, func(record *kgo.Record, err error) { done(must(record, err)) })
		number++
		time.Sleep(pause)
	}
	for count := 1; running.Err() == nil; count++ {
		if !transactional {
			send(acknowledge)
			continue
		}
		var records []*kgo.Record
		check(client.BeginTransaction())
		for range 24 {
			send(func(record *kgo.Record) { records = append(records, record) })
		}
		check(client.Flush(forever))
		commit := count%4 != 0
		check(client.EndTransaction(forever, kgo.TransactionEndTry(commit)))
		if commit {
			for _, record := range records {
				acknowledge(record)
			}
		}
	}
	check(client.Flush(forever))
}

func main() {
	running, stop := context.WithCancel(context.Background())
	go func() {
		must(io.Copy(io.Discard, os.Stdin))
		stop()
	}()
	role, seeds, topic := os.Args[1], kgo.SeedBrokers(os.Args[2]), os.Args[3]
	if role == "consumer" {
		consume(running, seeds, topic, os.Args[4])
	} else {
		produce(running, seeds, topic, role == "transactions", os.Args[4:])
	}
}
