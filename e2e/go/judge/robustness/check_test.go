package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.uber.org/zap"
)

const lease = 7

var errTimeout = errors.New("deadline exceeded")

// scenario builds the history of one client, and the commit log beside it.
type scenario struct {
	history *model.AppendableHistory
	log     *commitLog
	watches []model.WatchOperation
	clock   time.Duration
}

func newScenario() *scenario {
	s := &scenario{history: model.NewAppendableHistory(identity.NewIDProvider()), log: newCommitLog(time.Now(), func() {})}
	s.get("a", nil)
	return s
}

func (s *scenario) tick() time.Duration {
	s.clock += time.Millisecond
	return s.clock
}

func (s *scenario) header() *etcdserverpb.ResponseHeader {
	return &etcdserverpb.ResponseHeader{Revision: s.log.lastRevision()}
}

func (s *scenario) commit(changes ...change) {
	s.log.commits = append(s.log.commits, commit{changes, (s.clock + 10*time.Millisecond).Nanoseconds()})
}

func putOf(key, value string, lease int64) change {
	return change{model.Event{Type: model.PutOperation, Key: key, Value: model.ToValueOrHash(value)}, lease}
}

func (s *scenario) put(key, value string) {
	s.commit(putOf(key, value, 0))
	s.history.AppendPut(key, value, s.tick(), s.tick(), &clientv3.PutResponse{Header: s.header()}, nil)
}

func (s *scenario) get(key string, found *mvccpb.KeyValue) {
	response := &clientv3.GetResponse{Header: s.header()}
	if found != nil {
		response.Kvs, response.Count = []*mvccpb.KeyValue{found}, 1
	}
	s.history.AppendRange(key, "", 0, 0, false, s.tick(), s.tick(), response, nil)
}

// watch records a watch from one revision that received the events from another revision on.
func (s *scenario) watch(requested, received int64) {
	operation := model.WatchOperation{Request: model.WatchRequest{Revision: requested, WithPrefix: true}}
	for _, event := range model.NewReplay(asRequests(s.log.commits)).Events {
		if event.Revision >= received {
			events := []model.WatchEvent{{PersistedEvent: event}}
			operation.Responses = append(operation.Responses, model.WatchResponse{Revision: event.Revision, Events: events})
		}
	}
	s.watches = append(s.watches, operation)
}

func (s *scenario) check() verdict {
	reports := []report.ClientReport{{KeyValue: s.history.History.Operations(), Watch: s.watches}}
	return check(reports, s.log, false, time.Minute, zap.NewNop())
}

// example has two puts and a lease revocation in doubt. Revision 5 is the revocation's deletion.
func example() *scenario {
	s := newScenario()
	s.put("a", "1")
	s.history.AppendPut("a", "lost", s.tick(), s.tick(), nil, errTimeout)
	s.commit(putOf("a", "2", 0))
	s.history.AppendPut("a", "2", s.tick(), s.tick(), nil, errTimeout)
	s.history.AppendLeaseGrant(s.tick(), s.tick(), &clientv3.LeaseGrantResponse{ResponseHeader: s.header(), ID: lease}, nil)
	s.commit(putOf("b", "3", lease))
	s.history.AppendPutWithLease("b", "3", lease, s.tick(), s.tick(), &clientv3.PutResponse{Header: s.header()}, nil)
	s.commit(deletion("b"))
	s.history.AppendLeaseRevoke(lease, s.tick(), s.tick(), nil, errTimeout)
	s.get("b", nil)
	s.put("c", "4")
	s.history.AppendCompact(5, s.tick(), s.tick(), &clientv3.CompactResponse{Header: s.header()}, nil)
	s.watch(5, 5)
	return s
}

func TestWritesInDoubtAreResolved(t *testing.T) {
	result := example().check()
	if !result.Clean || result.InDoubt != 3 || result.InDoubtApplied != 2 || result.Compactions != 1 {
		t.Fatalf("%+v", result)
	}
}

func TestViolationsAreNamed(t *testing.T) {
	violations := map[string]func(*scenario){
		// The deletion at the compacted revision is dropped, as in etcd-io/etcd#18089.
		"broke Resumable":     func(s *scenario) { s.watch(5, 6) },
		"lost:":               func(s *scenario) { s.log.commits[0].changes[0].Value.Value = "other" },
		"no request explains": func(s *scenario) { s.commit(deletion("c")) },
		"illegal":             func(s *scenario) { s.get("c", nil) },
		"skipped to revision": func(s *scenario) { s.log.add("node", 9, []change{deletion("c")}) },
		"another endpoint":    func(s *scenario) { s.log.add("node", 5, []change{deletion("a")}) },
		"differs from the events": func(s *scenario) {
			s.log.commits[1].changes = append(s.log.commits[1].changes, putOf("d", "5", 0))
			s.get("d", nil)
		},
		"no verdict": func(s *scenario) { *s = *newScenario() },
	}
	for problem, violate := range violations {
		s := example()
		violate(s)
		if result := s.check(); result.Clean || !strings.Contains(strings.Join(result.Problems, "\n"), problem) {
			t.Errorf("expected %q in %q", problem, result.Problems)
		}
	}
}

func TestCompactionsPreferDeletionsAndStayWithinTheLog(t *testing.T) {
	log := example().log
	for after, expected := range map[int64]int64{0: 5, 5: 6} {
		if revision, found := log.compactionTarget(after); !found || revision != expected {
			t.Errorf("after %d: %d, %v", after, revision, found)
		}
	}
	if _, found := log.compactionTarget(6); found {
		t.Error("there is no revision after 6")
	}
}
