// Stands in for the API servers of many control planes: each of its clients has a connection of its
// own, with one watch. It prints "watching" once all are connected.
//
// It writes each line of standard input to the watched key. It prints "written" when that has
// succeeded, and "seen" when every client has received it. The end of the input stops the program.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	key = "/watchers/key"
	// connecting is how many clients open their first connection at once.
	connecting = 16
	// The keepalive settings are those of kube-apiserver.
	keepaliveTime    = 30 * time.Second
	keepaliveTimeout = 10 * time.Second
	// Each write goes to every client, so repeating it early would only add load.
	writeDeadline = time.Minute
	retryPause    = 100 * time.Millisecond
)

var (
	endpoint = flag.String("endpoint", "", "client URL")
	tlsDir   = flag.String("tls", "", "directory with ca.crt, tls.crt and tls.key")
	count    = flag.Int("count", 1, "number of clients")
)

func main() {
	flag.Parse()
	files := transport.TLSInfo{
		TrustedCAFile: filepath.Join(*tlsDir, "ca.crt"),
		CertFile:      filepath.Join(*tlsDir, "tls.crt"),
		KeyFile:       filepath.Join(*tlsDir, "tls.key"),
	}
	tlsConfig, err := files.ClientConfig()
	if err != nil {
		log.Fatal(err)
	}
	connect := func() *clientv3.Client {
		client, err := clientv3.New(clientv3.Config{
			Endpoints:            []string{*endpoint},
			TLS:                  tlsConfig,
			DialKeepAliveTime:    keepaliveTime,
			DialKeepAliveTimeout: keepaliveTimeout,
			Logger:               zap.NewNop(),
		})
		if err != nil {
			log.Fatal(err)
		}
		return client
	}

	writer := connect()
	first := write(writer, "start") + 1
	received := make(chan string, *count)
	slots := make(chan struct{}, connecting)
	var connected sync.WaitGroup
	for range *count {
		slots <- struct{}{}
		connected.Go(func() {
			client := connect()
			// The call returns once the server has created the watch.
			events := client.Watch(context.Background(), key, clientv3.WithRev(first))
			<-slots
			go forward(events, received)
		})
	}
	connected.Wait()
	fmt.Println("watching")

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		write(writer, input.Text())
		fmt.Println("written")
		for missing := *count; missing > 0; {
			if <-received == input.Text() {
				missing--
			}
		}
		fmt.Println("seen")
	}
}

// write repeats a put until it succeeds, and returns its revision. The harness bounds the wait.
func write(client *clientv3.Client, value string) int64 {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), writeDeadline)
		response, err := client.Put(ctx, key, value)
		cancel()
		if err == nil {
			return response.Header.Revision
		}
		time.Sleep(retryPause)
	}
}

// forward passes on each value once, although a repeated put may have written it twice.
func forward(events clientv3.WatchChan, received chan<- string) {
	last := ""
	for response := range events {
		if err := response.Err(); err != nil {
			log.Fatalf("a watch failed: %v", err)
		}
		for _, event := range response.Events {
			if value := string(event.Kv.Value); value != last {
				last = value
				received <- value
			}
		}
	}
	log.Fatal("a watch ended")
}
