package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.uber.org/zap"
)

// firstRevision is the revision of the first write to an empty store.
const firstRevision = 2

// silenceTimeout is how long an observer waits for an event before it reconnects.
const silenceTimeout = 2 * time.Second

// change is what one revision did to one key.
type change struct {
	model.Event
	lease int64
}

// commit is one revision.
type commit struct {
	changes []change
	// seen is when the first observer received it, in the clock of the recorded operations.
	seen int64
}

// commitLog is every revision of the store, merged from one watch per endpoint. The watches must
// agree with each other and leave no revision out.
type commitLog struct {
	baseTime time.Time
	onCommit func()

	mutex    sync.Mutex
	commits  []commit
	problems []string
}

func newCommitLog(baseTime time.Time, onCommit func()) *commitLog {
	return &commitLog{baseTime: baseTime, onCommit: onCommit}
}

func (log *commitLog) lastRevision() int64 {
	log.mutex.Lock()
	defer log.mutex.Unlock()
	return firstRevision - 1 + int64(len(log.commits))
}

// compactionTarget returns the newest revision above after that begins with a deletion, or else the
// newest revision. It reports false if there is none above after.
func (log *commitLog) compactionTarget(after int64) (int64, bool) {
	log.mutex.Lock()
	defer log.mutex.Unlock()
	last := firstRevision - 1 + int64(len(log.commits))
	for revision := last; revision > after && revision >= firstRevision; revision-- {
		if log.commits[revision-firstRevision].changes[0].Type == model.DeleteOperation {
			return revision, true
		}
	}
	return last, last > after && last >= firstRevision
}

// add records one revision as source reported it.
func (log *commitLog) add(source string, revision int64, changes []change) {
	log.mutex.Lock()
	defer log.mutex.Unlock()
	switch index := int(revision - firstRevision); {
	case index == len(log.commits):
		log.commits = append(log.commits, commit{changes, time.Since(log.baseTime).Nanoseconds()})
		log.onCommit()
	case index < 0 || index > len(log.commits):
		log.problems = append(log.problems, fmt.Sprintf("%s skipped to revision %d", source, revision))
	case !slices.Equal(changes, log.commits[index].changes):
		log.problems = append(log.problems, fmt.Sprintf("%s has %v at revision %d, and another endpoint has %v",
			source, changes, revision, log.commits[index].changes))
	}
}

// observe feeds the log from one endpoint until ctx ends.
func (log *commitLog) observe(ctx context.Context, endpoint string) {
	for ctx.Err() == nil {
		log.watchUntilSilent(ctx, endpoint)
		time.Sleep(retryPause)
	}
}

func (log *commitLog) watchUntilSilent(ctx context.Context, endpoint string) {
	connection, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		return
	}
	defer connection.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(silenceTimeout, cancel)
	defer silence.Stop()
	for response := range connection.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(log.lastRevision()+1)) {
		silence.Reset(silenceTimeout)
		var changes []change
		for index, event := range response.Events {
			changes = append(changes, toChange(event))
			if next := index + 1; next == len(response.Events) || response.Events[next].Kv.ModRevision != event.Kv.ModRevision {
				log.add(endpoint, event.Kv.ModRevision, changes)
				changes = nil
			}
		}
	}
}

func toChange(event *clientv3.Event) change {
	if event.Type == mvccpb.Event_DELETE {
		return deletion(string(event.Kv.Key))
	}
	put := model.Event{Type: model.PutOperation, Key: string(event.Kv.Key), Value: model.ToValueOrHash(string(event.Kv.Value))}
	return change{put, event.Kv.Lease}
}

func deletion(key string) change {
	return change{Event: model.Event{Type: model.DeleteOperation, Key: key}}
}

// asRequests returns one transaction per commit that has the same effect. Leases are left out,
// because a watch does not show when they are granted; a revocation appears as its deletions.
func asRequests(commits []commit) []model.EtcdRequest {
	requests := make([]model.EtcdRequest, 0, len(commits))
	for _, commit := range commits {
		var txn model.TxnRequest
		for _, change := range commit.changes {
			operation := model.EtcdOperation{Type: change.Type}
			if change.Type == model.PutOperation {
				operation.Put = model.PutOptions{Key: change.Key, Value: change.Value}
			} else {
				operation.Delete = model.DeleteOptions{Key: change.Key}
			}
			txn.OperationsOnSuccess = append(txn.OperationsOnSuccess, operation)
		}
		requests = append(requests, model.EtcdRequest{Type: model.Txn, Txn: &txn})
	}
	return requests
}
