// The client of the demo and of `bench failover`: etcd's Go client with nothing set but endpoints,
// TLS and a deadline per request. It prints what it observes as lines of JSON, for the harness to check.
//
// A line on standard input stops the requests. The end of standard input stops the program.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

var (
	endpoints = flag.String("endpoints", "", "comma-separated client URLs")
	tlsDir    = flag.String("tls", "", "directory with ca.crt, tls.crt and tls.key")
	prefix    = flag.String("prefix", "", "prefix of every key")
	writers   = flag.Int("writers", 4, "number of concurrent writers")
	deadline  = flag.Duration("deadline", 2*time.Second, "deadline of each request")
	pause     = flag.Duration("pause", 10*time.Millisecond, "delay between a writer's requests")
	observe   = flag.Bool("observe", false, "also run a watch and linearizable reads")
)

// put is one write and its outcome. Times are microseconds since the Unix epoch.
type put struct {
	Writer   int    `json:"writer"`
	Member   uint64 `json:"member"`
	Key      string `json:"key"`
	BegunUs  int64  `json:"begun_us"`
	EndedUs  int64  `json:"ended_us"`
	Revision int64  `json:"revision,omitempty"`
	Error    string `json:"doubt,omitempty"`
}

type watchEvent struct {
	Key      string `json:"key"`
	Revision int64  `json:"revision"`
	AtUs     int64  `json:"at_us"`
}

var output sync.Mutex

func emit(kind string, body any) {
	output.Lock()
	defer output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(map[string]any{kind: body}); err != nil {
		log.Fatal(err)
	}
}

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
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(*endpoints, ","), TLS: tlsConfig})
	if err != nil {
		log.Fatal(err)
	}

	running, stop := context.WithCancel(context.Background())
	go func() {
		input := bufio.NewReader(os.Stdin)
		_, _ = input.ReadString('\n')
		stop()
		_, _ = io.Copy(io.Discard, input)
		os.Exit(0)
	}()
	var requests sync.WaitGroup
	if *observe {
		go watch(client, firstRevision(client)+1)
		requests.Go(func() { repeat(running, func(ctx context.Context, _ int) { read(ctx, client) }) })
	}
	for writer := range *writers {
		requests.Go(func() {
			repeat(running, func(ctx context.Context, number int) { write(ctx, client, writer, number) })
		})
	}
	requests.Wait()
	emit("stopped", nil)
	select {}
}

// repeat sends requests one after another until running is done. It lets the last one finish.
func repeat(running context.Context, request func(ctx context.Context, number int)) {
	for number := 0; running.Err() == nil; number++ {
		ctx, cancel := context.WithTimeout(context.Background(), *deadline)
		request(ctx, number)
		cancel()
		time.Sleep(*pause)
	}
}

// write puts a new key, with itself as the value. A failed put is never repeated.
func write(ctx context.Context, client *clientv3.Client, writer, number int) {
	key := fmt.Sprintf("%s%d/%012d", *prefix, writer, number)
	record := put{Writer: writer, Key: key, BegunUs: time.Now().UnixMicro()}
	response, err := client.Put(ctx, key, key)
	record.EndedUs = time.Now().UnixMicro()
	if err != nil {
		record.Error = err.Error()
	} else {
		record.Revision, record.Member = response.Header.Revision, response.Header.MemberId
	}
	emit("put", record)
}

func read(ctx context.Context, client *clientv3.Client) {
	if _, err := client.Get(ctx, *prefix); err != nil {
		emit("readFailed", err.Error())
	}
}

// firstRevision waits until the cluster answers. The harness bounds the wait.
func firstRevision(client *clientv3.Client) int64 {
	response, err := client.Get(context.Background(), *prefix)
	if err != nil {
		log.Fatal(err)
	}
	return response.Header.Revision
}

// watch reports every event from revision next on. It opens its own streams on the client's
// connection, because Client.Watch hides it when a stream ends.
func watch(client *clientv3.Client, next int64) {
	for {
		emit("watchEnded", follow(client, &next).Error())
		time.Sleep(*pause)
	}
}

func follow(client *clientv3.Client, next *int64) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stream, err := pb.NewWatchClient(client.ActiveConnection()).Watch(ctx, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{
		Key:           []byte(*prefix),
		RangeEnd:      []byte(clientv3.GetPrefixRangeEnd(*prefix)),
		StartRevision: *next,
	}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.Canceled {
			return errors.New("canceled: " + response.CancelReason)
		}
		for _, event := range response.Events {
			emit("seen", watchEvent{string(event.Kv.Key), event.Kv.ModRevision, time.Now().UnixMicro()})
			*next = event.Kv.ModRevision + 1
		}
	}
}
