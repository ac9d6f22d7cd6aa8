// Drivers for Go clients. They read one JSON request and write one JSON response per line (see ../lines.py).
package main

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"
)

// Patience is the timeout for every wait (harness/wait.py).
var Patience = func() time.Duration {
	seconds, err := strconv.Atoi(os.Getenv("MILENA_TEST_PATIENCE"))
	if err != nil {
		panic("MILENA_TEST_PATIENCE: " + err.Error())
	}
	return time.Duration(seconds) * time.Second
}()

// Record is a produced or consumed record. In JSON, bytes are base64 or null.
type Record struct {
	Topic         string   `json:"topic"`
	Partition     *int32   `json:"partition"`
	Offset        int64    `json:"offset"`
	Key           []byte   `json:"key"`
	Value         []byte   `json:"value"`
	Headers       []Header `json:"headers"`
	Timestamp     *int64   `json:"timestamp"`
	TimestampType int      `json:"timestamp_type"`
}

// Header is a pair: [name, value].
type Header struct {
	Name  string
	Value []byte
}

func (h Header) MarshalJSON() ([]byte, error) { return json.Marshal([]any{h.Name, h.Value}) }

func (h *Header) UnmarshalJSON(text []byte) error {
	return json.Unmarshal(text, &[]any{&h.Name, &h.Value})
}

// Request has the arguments of every operation.
type Request struct {
	Op         string   `json:"op"`
	Bootstrap  string   `json:"bootstrap"`
	Login      *Login   `json:"login"`
	Version    string   `json:"version"`
	Topic      string   `json:"topic"`
	Topics     []string `json:"topics"`
	Partition  int32    `json:"partition"`
	Partitions []int32  `json:"partitions"`
	Records    []Record `json:"records"`
	Acks       any      `json:"acks"`
	Codec      string   `json:"codec"`
	Idempotent *bool    `json:"idempotent"`
	Start      any      `json:"start"`
	At         any      `json:"at"`
	Count      int      `json:"count"`
	Isolation  string   `json:"isolation"`
	Name       string   `json:"name"`
	Group      string   `json:"group"`
	SessionMs  int      `json:"session_ms"`
	IntervalMs int      `json:"interval_ms"`
	AutoCommit *bool    `json:"auto_commit"`
	Protocol   string   `json:"protocol"`
	Style      string   `json:"style"`
	Offsets    [][]any  `json:"offsets"`
	Metadata   string   `json:"metadata"`
	ID         string   `json:"id"`
	Commit     bool     `json:"commit"`
	Defaults   bool     `json:"defaults"`
}

// Login has a client's credentials. Files are given as paths.
type Login struct {
	Mechanism   string `json:"mechanism"`
	User        string `json:"user"`
	Password    string `json:"password"`
	Token       string `json:"token"`
	CA          string `json:"ca"`
	Certificate string `json:"certificate"`
	Key         string `json:"key"`
}

// tls returns the TLS configuration, or nil for plaintext.
func (l *Login) tls() (*tls.Config, error) {
	if l == nil || l.CA == "" {
		return nil, nil
	}
	authority, err := os.ReadFile(l.CA)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if l.Certificate != "" {
		own, err := tls.LoadX509KeyPair(l.Certificate, l.Key)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{own}
	}
	return config, nil
}

func (r Request) autoCommit() bool { return r.AutoCommit == nil || *r.AutoCommit }

func (r Request) readsUncommitted() bool { return r.Isolation == "read_uncommitted" }

// hasPartitions reports whether the records name their partitions. Otherwise, the default partitioner chooses.
func (r Request) hasPartitions() bool { return len(r.Records) == 0 || r.Records[0].Partition != nil }

// interval returns the time between a member's heartbeats, and between its commits.
func (r Request) interval() time.Duration {
	return time.Duration(cmp.Or(r.IntervalMs, 500)) * time.Millisecond
}

// Library is the interface that each client implements.
type Library interface {
	Produce(Request) (any, error)
	Consume(Request) (any, error)
	Offsets(Request) (any, error)
	Committed(Request) (any, error)
	Transaction(Request) (any, error)
	Join(Request) (Consumer, error)
	JoinStuck(Request) (Consumer, error)
	// Code returns the Kafka error code, or nil.
	Code(error) any
}

// Consumer is a member of a group.
type Consumer interface {
	// Run passes records to `seen` until the member leaves or fails.
	Run(seen func(Record)) error
	Commit(Request) error
	Leave() error
}

// Member buffers the records that a consumer has read.
type Member struct {
	consumer Consumer
	lock     sync.Mutex
	records  []Record
	failure  any
	ended    chan struct{}
}

func newMember(consumer Consumer) *Member {
	member := &Member{consumer: consumer, ended: make(chan struct{})}
	go func() {
		defer close(member.ended)
		err := consumer.Run(func(record Record) {
			member.lock.Lock()
			defer member.lock.Unlock()
			member.records = append(member.records, record)
		})
		if err != nil {
			member.lock.Lock()
			defer member.lock.Unlock()
			member.failure = err.Error()
		}
	}()
	return member
}

func (m *Member) drain() any {
	m.lock.Lock()
	defer m.lock.Unlock()
	records := append([]Record{}, m.records...)
	m.records = nil
	return map[string]any{"records": records, "error": m.failure}
}

func (m *Member) leave() (any, error) {
	if err := m.consumer.Leave(); err != nil {
		return nil, err
	}
	<-m.ended
	return m.drain(), nil
}

func main() {
	if program := map[string]func([]string){"share": shareWorker, "share-crowd": shareCrowd}[os.Args[1]]; program != nil {
		program(os.Args[2:])
		return
	}
	open := map[string]func(Request) (Library, error){"franz": openFranz, "sarama": openSarama, "kafka-go": openKafkaGo}[os.Args[1]]
	var library Library
	members := map[string]*Member{}
	answer := func(request Request) (any, error) {
		switch request.Op {
		case "hello":
			var err error
			library, err = open(request)
			return os.Args[1], err
		case "produce":
			return library.Produce(request)
		case "consume":
			return library.Consume(request)
		case "offsets":
			return library.Offsets(request)
		case "committed":
			return library.Committed(request)
		case "transaction":
			return library.Transaction(request)
		case "join", "join_stuck":
			join := library.Join
			if request.Op == "join_stuck" {
				join = library.JoinStuck
			}
			consumer, err := join(request)
			if err == nil {
				members[request.Name] = newMember(consumer)
			}
			return nil, err
		case "drain":
			return members[request.Name].drain(), nil
		case "commit":
			return nil, members[request.Name].consumer.Commit(request)
		case "leave":
			return members[request.Name].leave()
		}
		return nil, fmt.Errorf("no operation %q", request.Op)
	}
	requests, answers := bufio.NewReader(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		line, err := requests.ReadBytes('\n')
		if err != nil {
			return // open members do not leave their groups
		}
		var request Request
		if err := json.Unmarshal(line, &request); err != nil {
			panic(err)
		}
		result, err := answer(request)
		if err != nil {
			fmt.Fprintln(os.Stderr, request.Op, err)
			_ = answers.Encode(map[string]any{"error": fmt.Sprintf("%T", err), "code": library.Code(err), "message": err.Error()})
			continue
		}
		_ = answers.Encode(map[string]any{"ok": result})
	}
}
