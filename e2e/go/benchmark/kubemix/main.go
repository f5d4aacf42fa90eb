// A load in the shape of Kubernetes: compare-and-put of large and small objects, leased events,
// watches with previous values, listings and compactions.
//
// It creates the objects that are missing, starts the load and prints a line. For each line on
// standard input it then prints the writes since the previous one as JSON.
package main

import (
	"bufio"
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	root         = "/registry/"
	objectPrefix = root + "pods/"
	objectBytes  = 8192
	smallBytes   = 400
	// Each API server has one connection, and watches everything.
	apiServers = 3
	writers    = 100
	// Writers wait for a watch that lags more, so that a server gains nothing by delaying events.
	lagMaxRevisions = 2000
	leaseSeconds    = 10
	pageObjects     = 500
	fillers         = 8
	fillBatch       = 64
	timeout         = time.Minute
)

var (
	endpoints    = flag.String("endpoints", "", "comma-separated client URLs")
	tlsDir       = flag.String("tls", "", "directory with tls.crt and tls.key")
	objects      = flag.Int("objects", 10000, "number of large objects")
	rate         = flag.Int("rate", 0, "writes per second; 0 for as many as possible")
	compactEvery = flag.Duration("compact-every", 0, "interval between compactions; 0 for none")
	failover     = flag.Bool("failover", false, "use all endpoints in each client, and continue after errors")
)

// window is what the writers observed between two reports.
type window struct {
	Writes    int     `json:"writes"`
	Failures  int64   `json:"failures"`
	PerSecond float64 `json:"perSecond"`
	P50Ms     float64 `json:"p50Ms"`
	P99Ms     float64 `json:"p99Ms"`
	MaxMs     float64 `json:"maxMs"`
	Watched   int64   `json:"watchedRevision"`
}

type load struct {
	clients [apiServers]*clientv3.Client
	watched [apiServers]atomic.Int64
	// Each object's revision, as an API server caches it. An object has one writer.
	revisions []int64
	lease     atomic.Int64
	failures  atomic.Int64
	mutex     sync.Mutex
	latencies []time.Duration
}

func main() {
	flag.Parse()
	if *objects < writers {
		log.Fatalf("-objects %d: must be at least %d", *objects, writers)
	}
	l := &load{revisions: make([]int64, *objects)}
	for at := range l.clients {
		l.clients[at] = connect(at)
	}
	l.readRevisions()
	l.fill()
	l.start()
	fmt.Println("ready")
	began := time.Now()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); began = time.Now() {
		must(json.NewEncoder(os.Stdout).Encode(l.report(time.Since(began))))
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(at int) *clientv3.Client {
	config := clientv3.Config{Endpoints: strings.Split(*endpoints, ","), Logger: zap.NewNop()}
	if !*failover {
		config.Endpoints = []string{config.Endpoints[at%len(config.Endpoints)]}
	}
	if *tlsDir != "" {
		files := transport.TLSInfo{
			CertFile: filepath.Join(*tlsDir, "tls.crt"),
			KeyFile:  filepath.Join(*tlsDir, "tls.key"),
			// The nodes' certificates do not name the loopback address.
			InsecureSkipVerify: true,
		}
		var err error
		config.TLS, err = files.ClientConfig()
		must(err)
	}
	client, err := clientv3.New(config)
	must(err)
	return client
}

func do(client *clientv3.Client, op clientv3.Op) (clientv3.OpResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return client.Do(ctx, op)
}

// objectKey scatters the objects over namespaces, so that key order differs from write order.
func objectKey(number int) string {
	return fmt.Sprintf("%snamespace-%03d/pod-%010d", objectPrefix, number*619%1000, number)
}

// noise is far larger than a compressor's window, so values that are cut from it do not compress.
var noise = func() string {
	bytes := make([]byte, 32<<20)
	_, _ = cryptorand.Read(bytes)
	return string(bytes)
}()

func value(bytes int) string {
	return noise[rand.N(len(noise)-bytes):][:bytes]
}

func page(from string, options ...clientv3.OpOption) clientv3.Op {
	return clientv3.OpGet(from, append(options, clientv3.WithRange(clientv3.GetPrefixRangeEnd(objectPrefix)))...)
}

func (l *load) readRevisions() {
	for from, more := objectPrefix, true; more; {
		response, err := do(l.clients[0], page(from, clientv3.WithKeysOnly(), clientv3.WithLimit(20*pageObjects)))
		must(err)
		for _, kv := range response.Get().Kvs {
			key := string(kv.Key)
			number, err := strconv.Atoi(key[strings.LastIndex(key, "-")+1:])
			must(err)
			if number < *objects {
				l.revisions[number] = kv.ModRevision
			}
			from = key + "\x00"
		}
		more = response.Get().More
	}
}

func (l *load) fill() {
	var group sync.WaitGroup
	for filler := range fillers {
		group.Go(func() {
			for first := filler * fillBatch; first < *objects; first += fillers * fillBatch {
				revisions := l.revisions[first:min(first+fillBatch, *objects)]
				if !slices.Contains(revisions, 0) {
					continue
				}
				var puts []clientv3.Op
				for at := range revisions {
					puts = append(puts, clientv3.OpPut(objectKey(first+at), value(objectBytes)))
				}
				response, err := do(l.clients[0], clientv3.OpTxn(nil, puts, nil))
				must(err)
				for at := range revisions {
					revisions[at] = response.Txn().Header.Revision
				}
			}
		})
	}
	group.Wait()
}

func (l *load) start() {
	for at, client := range l.clients {
		response, err := do(client, clientv3.OpGet(root))
		must(err)
		l.watched[at].Store(response.Get().Header.Revision)
		go l.watch(at)
	}
	must(l.grant())
	go l.every(time.Second, l.grant)
	go l.every(time.Second, func() error {
		_, err := do(l.clients[rand.N(apiServers)], page(objectKey(rand.N(*objects)), clientv3.WithLimit(pageObjects)))
		return err
	})
	// Like an API server, it keeps the history of one interval.
	compacted, next := int64(0), l.slowestWatch()
	go l.every(*compactEvery, func() (err error) {
		if next > compacted {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			_, err = l.clients[0].Compact(ctx, next)
		}
		compacted, next = next, l.slowestWatch()
		return err
	})
	for writer := range writers {
		go l.write(writer)
	}
}

func (l *load) succeeded(err error) bool {
	if !*failover {
		must(err)
	}
	if err != nil {
		l.failures.Add(1)
	}
	return err == nil
}

func (l *load) every(interval time.Duration, request func() error) {
	for range time.Tick(interval) {
		l.succeeded(request())
	}
}

func (l *load) grant() error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	lease, err := l.clients[0].Grant(ctx, leaseSeconds)
	if err == nil {
		l.lease.Store(int64(lease.ID))
	}
	return err
}

func (l *load) watch(at int) {
	from := clientv3.WithRev(l.watched[at].Load() + 1)
	for response := range l.clients[at].Watch(context.Background(), root, from, clientv3.WithPrefix(), clientv3.WithPrevKV()) {
		must(response.Err())
		for _, event := range response.Events {
			if !event.IsCreate() && event.PrevKv == nil {
				log.Fatalf("the event of %s has no previous value", event.Kv.Key)
			}
			if last := l.watched[at].Swap(event.Kv.ModRevision); event.Kv.ModRevision > last+1 {
				log.Fatalf("a watch skipped from revision %d to %d", last, event.Kv.ModRevision)
			}
		}
	}
	log.Fatal("a watch ended")
}

func (l *load) slowestWatch() int64 {
	slowest := l.watched[0].Load()
	for at := range l.watched {
		slowest = min(slowest, l.watched[at].Load())
	}
	return slowest
}

// compareAndPut writes the key if it has the cached revision, and otherwise retries with the current one.
func compareAndPut(client *clientv3.Client, put clientv3.Op, revision *int64) error {
	key := string(put.KeyBytes())
	for {
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", *revision)
		response, err := do(client, clientv3.OpTxn([]clientv3.Cmp{unchanged}, []clientv3.Op{put}, []clientv3.Op{clientv3.OpGet(key)}))
		if err != nil {
			return err
		}
		if response.Txn().Succeeded {
			*revision = response.Txn().Header.Revision
			return nil
		}
		current := response.Txn().Responses[0].GetResponseRange().Kvs
		if len(current) == 0 {
			log.Fatalf("%s was lost", key)
		}
		*revision = current[0].ModRevision
	}
}

// next chooses a writer's next put, and returns where its key's revision is cached.
func (l *load) next(writer int, heartbeat *int64) (clientv3.Op, *int64) {
	switch percent := rand.N(100); {
	case percent < 70:
		number := rand.N(*objects/writers)*writers + writer
		return clientv3.OpPut(objectKey(number), value(objectBytes)), &l.revisions[number]
	case percent < 95:
		return clientv3.OpPut(fmt.Sprint(root, "leases/node-", writer), value(smallBytes)), heartbeat
	default:
		lease := clientv3.WithLease(clientv3.LeaseID(l.lease.Load()))
		return clientv3.OpPut(fmt.Sprint(root, "events/", rand.Uint64()), value(smallBytes), lease), new(int64)
	}
}

func (l *load) write(writer int) {
	var heartbeat int64
	var spacing time.Duration
	if *rate > 0 {
		spacing = time.Second / time.Duration(*rate)
	}
	for due := time.Now().Add(spacing * time.Duration(writer)); ; due = due.Add(spacing * writers) {
		// A write that is overdue counts from when it was due, or a stall would hide most of its cost.
		began := due
		if early := time.Until(due); early > 0 || *rate == 0 {
			time.Sleep(early)
			began = time.Now()
		}
		put, revision := l.next(writer, &heartbeat)
		if l.succeeded(compareAndPut(l.clients[writer%apiServers], put, revision)) {
			l.mutex.Lock()
			l.latencies = append(l.latencies, time.Since(began))
			l.mutex.Unlock()
		}
		for *revision > l.slowestWatch()+lagMaxRevisions {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func (l *load) report(elapsed time.Duration) window {
	l.mutex.Lock()
	latencies := l.latencies
	l.latencies = nil
	l.mutex.Unlock()
	slices.Sort(latencies)
	percentileMs := func(percent int) float64 {
		if len(latencies) == 0 {
			return 0
		}
		return latencies[(len(latencies)*percent+99)/100-1].Seconds() * 1000
	}
	return window{
		Writes:    len(latencies),
		Failures:  l.failures.Swap(0),
		PerSecond: float64(len(latencies)) / elapsed.Seconds(),
		P50Ms:     percentileMs(50),
		P99Ms:     percentileMs(99),
		MaxMs:     percentileMs(100),
		Watched:   l.slowestWatch(),
	}
}
