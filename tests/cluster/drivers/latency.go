// latency LISTEN TARGET is an HTTP proxy that delays each PUT by 100 ms and every other request by 30 ms, as S3 does.
// The kernel splices the bodies, so the proxy takes little CPU time from the brokers.
package main

import (
	"bufio"
	"io"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"time"
)

func forwardRequest(client net.Conn, reader *bufio.Reader, server net.Conn) (err error) {
	head, length := "", int64(0)
	for line := ""; line != "\r\n"; head += line {
		if line, err = reader.ReadString('\n'); err != nil {
			return err
		}
		if value, found := strings.CutPrefix(strings.ToLower(line), "content-length:"); found {
			if length, err = strconv.ParseInt(strings.TrimSpace(value), 10, 64); err != nil {
				return err
			}
		}
	}
	if strings.HasPrefix(head, "PUT ") {
		time.Sleep(100 * time.Millisecond)
	} else {
		time.Sleep(30 * time.Millisecond)
	}
	buffered := min(length, int64(reader.Buffered()))
	if _, err = io.Copy(server, io.MultiReader(strings.NewReader(head), io.LimitReader(reader, buffered))); err != nil {
		return err
	}
	_, err = io.CopyN(server, client, length-buffered)
	return err
}

func serve(client net.Conn, target string) {
	defer client.Close()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		for reader := bufio.NewReader(client); forwardRequest(client, reader, server) == nil; {
		}
	}()
	io.Copy(client, server)
}

func main() {
	listener, err := net.Listen("tcp", os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	for {
		client, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go serve(client, os.Args[2])
	}
}
