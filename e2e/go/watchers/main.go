// Stands in for the API servers of many control planes: each of its clients has connections of its
// own, and watches a key of its own.
//
// Once all watch, it answers each command on standard input with a number:
//
//	write  Every client writes its key, and sees that in its watch. Prints the failed requests.
//	start  The clients begin to write in turn, at a steady rate. Prints 0.
//	stop   They stop. Prints the failed requests.
//	read   Prints the percentage of a sample of reads that the busiest server answers.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	// connecting is how many clients open their first connection at once.
	connecting = 16
	// The keepalive settings are those of kube-apiserver.
	keepaliveTime    = 30 * time.Second
	keepaliveTimeout = 10 * time.Second
	retryPause       = 100 * time.Millisecond
	steadyInterval   = 10 * time.Millisecond
	sampledClients   = 200
	loggedErrors     = 10
)

var (
	endpoints = flag.String("endpoints", "", "comma-separated client URLs")
	tlsDir    = flag.String("tls", "", "directory with ca.crt, tls.crt and tls.key")
	count     = flag.Int("count", 1, "number of clients")
	deadline  = flag.Duration("deadline", time.Minute, "deadline of each request")

	failures atomic.Int64
)

type watcher struct {
	client *clientv3.Client
	key    string
	events clientv3.WatchChan
}

func main() {
	flag.Parse()
	watchers := connectAll()
	stop := make(chan struct{})
	var running sync.WaitGroup
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch input.Text() {
		case "write":
			value := rand.Text()
			for _, one := range watchers {
				running.Go(func() { one.writeAndSee(value) })
			}
		case "start":
			running.Go(func() { writeSteadily(watchers, stop) })
			fmt.Println(0)
			continue
		case "stop":
			stop <- struct{}{}
		case "read":
			fmt.Println(busiestPercent(watchers))
			continue
		default:
			log.Fatalf("unknown command %q", input.Text())
		}
		running.Wait()
		fmt.Println(failures.Swap(0))
	}
}

func connectAll() []watcher {
	files := transport.TLSInfo{
		TrustedCAFile: filepath.Join(*tlsDir, "ca.crt"),
		CertFile:      filepath.Join(*tlsDir, "tls.crt"),
		KeyFile:       filepath.Join(*tlsDir, "tls.key"),
	}
	tlsConfig, err := files.ClientConfig()
	if err != nil {
		log.Fatal(err)
	}
	watchers := make([]watcher, *count)
	slots := make(chan struct{}, connecting)
	var connected sync.WaitGroup
	for at := range watchers {
		slots <- struct{}{}
		connected.Go(func() {
			client, err := clientv3.New(clientv3.Config{
				Endpoints:            strings.Split(*endpoints, ","),
				TLS:                  tlsConfig,
				DialKeepAliveTime:    keepaliveTime,
				DialKeepAliveTimeout: keepaliveTimeout,
				Logger:               zap.NewNop(),
			})
			if err != nil {
				log.Fatal(err)
			}
			key := "/watchers/" + rand.Text()
			// The call returns once the server has created the watch.
			watchers[at] = watcher{client, key, client.Watch(context.Background(), key)}
			<-slots
		})
	}
	connected.Wait()
	return watchers
}

func (w watcher) put(value string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), *deadline)
	defer cancel()
	_, err := w.client.Put(ctx, w.key, value)
	if err != nil && failures.Add(1) <= loggedErrors {
		log.Print(err)
	}
	return err == nil
}

// writeAndSee repeats a put until it succeeds, and waits for its event. The harness bounds the wait.
func (w watcher) writeAndSee(value string) {
	for !w.put(value) {
		time.Sleep(retryPause)
	}
	for response := range w.events {
		if err := response.Err(); err != nil {
			log.Fatalf("a watch failed: %v", err)
		}
		for _, event := range response.Events {
			if string(event.Kv.Value) == value {
				return
			}
		}
	}
	log.Fatal("a watch ended")
}

func writeSteadily(watchers []watcher, stop <-chan struct{}) {
	var running sync.WaitGroup
	defer running.Wait()
	ticks := time.Tick(steadyInterval)
	for at := 0; ; at++ {
		select {
		case <-stop:
			return
		case <-ticks:
			running.Go(func() { watchers[at%len(watchers)].put("steady") })
		}
	}
}

// busiestPercent has each sampled client read once for each of its endpoints.
func busiestPercent(watchers []watcher) int {
	answers := map[uint64]int{}
	total, most := 0, 0
	for at := 0; at < len(watchers); at += max(1, len(watchers)/sampledClients) {
		one := watchers[at]
		for range one.client.Endpoints() {
			response, err := one.client.Get(context.Background(), one.key)
			if err != nil {
				log.Fatal(err)
			}
			total++
			answers[response.Header.MemberId]++
			most = max(most, answers[response.Header.MemberId])
		}
	}
	return 100 * most / total
}
