package main

// Every revision in the commit log must come from exactly one request. An acknowledged transaction
// names its revision, and a put has a unique value. That leaves revisions that only delete, each of
// which goes to the earliest request that could have caused it: if any choice fits the clients'
// timing, that one does.
//
// A write in doubt that is given a revision took effect before the log saw that revision. One that
// is given none changed no key, and is removed. The linearizability check therefore has no request
// with an open outcome, which would double the states that it must search.

import (
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// write is a recorded request that may change the store.
type write struct {
	*porcupine.Operation
	request  model.EtcdRequest
	response model.MaybeEtcdResponse
}

func (w write) inDoubt() bool { return w.response.Error != "" }

// version is the last put of a key.
type version struct {
	revision int64
	lease    int64
}

// attribution maps revisions to the requests that caused them.
type attribution struct {
	commits []commit
	owners  map[int64]*porcupine.Operation
	// revisions is the inverse of owners.
	revisions map[*porcupine.Operation]int64
	problems  []string
}

func attribute(reports []report.ClientReport, commits []commit) *attribution {
	result := &attribution{
		commits:   commits,
		owners:    map[int64]*porcupine.Operation{},
		revisions: map[*porcupine.Operation]int64{},
	}
	putRevisions := map[model.Event]int64{}
	lastLeaseUse := map[int64]int64{}
	for index, commit := range commits {
		for _, change := range commit.changes {
			putRevisions[change.Event] = int64(index) + firstRevision
			lastLeaseUse[change.lease] = int64(index) + firstRevision
		}
	}
	var deleters []write
	for _, w := range writesByCall(reports) {
		switch {
		case w.request.Type == model.LeaseRevoke:
			deleters = append(deleters, w)
		case w.request.Type != model.Txn:
		case !w.inDoubt():
			result.assignAcknowledged(w)
		default:
			if put, found := firstPut(w.request.Txn); !found {
				deleters = append(deleters, w)
			} else if revision, applied := putRevisions[put]; applied {
				result.assign(w, revision)
			}
		}
	}
	result.assignDeletions(deleters, lastLeaseUse)
	return result
}

func writesByCall(reports []report.ClientReport) []write {
	var writes []write
	for _, client := range reports {
		for index := range client.KeyValue {
			operation := &client.KeyValue[index]
			if request := operation.Input.(model.EtcdRequest); !request.IsRead() {
				writes = append(writes, write{operation, request, operation.Output.(model.MaybeEtcdResponse)})
			}
		}
	}
	slices.SortFunc(writes, func(a, b write) int { return int(a.Call - b.Call) })
	return writes
}

// firstPut returns the event of a transaction's first put. In etcd's mixes, only the success branch
// writes.
func firstPut(txn *model.TxnRequest) (model.Event, bool) {
	for _, operation := range txn.OperationsOnSuccess {
		if operation.Type == model.PutOperation {
			return model.Event{Type: model.PutOperation, Key: operation.Put.Key, Value: operation.Put.Value}, true
		}
	}
	return model.Event{}, false
}

func (a *attribution) assign(w write, revision int64) {
	if _, taken := a.owners[revision]; taken {
		a.problems = append(a.problems, fmt.Sprintf("two requests claim revision %d", revision))
	}
	a.owners[revision], a.revisions[w.Operation] = w.Operation, revision
}

// assignAcknowledged checks that the log has exactly the changes that a response reported.
func (a *attribution) assignAcknowledged(w write) {
	operations := w.request.Txn.OperationsOnSuccess
	if w.response.Txn.Failure {
		operations = w.request.Txn.OperationsOnFailure
	}
	var changes []change
	for index, operation := range operations {
		if operation.Type == model.PutOperation {
			put := model.Event{Type: model.PutOperation, Key: operation.Put.Key, Value: operation.Put.Value}
			changes = append(changes, change{put, operation.Put.LeaseID})
		} else if operation.Type == model.DeleteOperation && w.response.Txn.Results[index].Deleted > 0 {
			changes = append(changes, deletion(operation.Delete.Key))
		}
	}
	if len(changes) == 0 {
		return
	}
	index := int(w.response.Revision - firstRevision)
	if index < 0 || index >= len(a.commits) || !slices.Equal(changes, a.commits[index].changes) {
		a.problems = append(a.problems, fmt.Sprintf("lost: %v was acknowledged at revision %d", changes, w.response.Revision))
		return
	}
	a.assign(w, w.response.Revision)
}

// assignDeletions gives each remaining revision to the first of deleters that can explain it.
func (a *attribution) assignDeletions(deleters []write, lastLeaseUse map[int64]int64) {
	versions := map[string]version{}
	for index, commit := range a.commits {
		revision := int64(index) + firstRevision
		if _, owned := a.owners[revision]; !owned {
			first := slices.IndexFunc(deleters, func(w write) bool {
				return canDelete(w, revision, commit.changes, versions, lastLeaseUse)
			})
			if first < 0 {
				a.problems = append(a.problems, fmt.Sprintf("no request explains %v at revision %d", commit.changes, revision))
			} else {
				a.assign(deleters[first], revision)
				deleters = slices.Delete(deleters, first, first+1)
			}
		}
		for _, change := range commit.changes {
			versions[change.Key] = version{revision, change.lease}
		}
	}
}

func canDelete(w write, revision int64, changes []change, versions map[string]version, lastLeaseUse map[int64]int64) bool {
	if w.request.Type == model.LeaseRevoke {
		lease := w.request.LeaseRevoke.LeaseID
		unrelated := func(c change) bool { return c.Type != model.DeleteOperation || versions[c.Key].lease != lease }
		return (w.inDoubt() || w.response.Revision == revision) &&
			lastLeaseUse[lease] < revision && !slices.ContainsFunc(changes, unrelated)
	}
	txn := w.request.Txn
	unmet := func(c model.EtcdCondition) bool { return versions[c.Key].revision != c.ExpectedRevision }
	return len(txn.OperationsOnSuccess) == 1 &&
		slices.Equal(changes, []change{deletion(txn.OperationsOnSuccess[0].Delete.Key)}) &&
		!slices.ContainsFunc(txn.Conditions, unmet)
}

// resolve returns the reports with an outcome for every request that took effect, and without the
// other failed requests.
func (a *attribution) resolve(reports []report.ClientReport) []report.ClientReport {
	resolved := slices.Clone(reports)
	for client := range resolved {
		resolved[client].KeyValue = nil
		for index, operation := range reports[client].KeyValue {
			if operation.Output.(model.MaybeEtcdResponse).Error != "" {
				revision, applied := a.revisions[&reports[client].KeyValue[index]]
				if !applied {
					continue
				}
				operation.Output = model.MaybeEtcdResponse{Persisted: true, PersistedRevision: revision}
				operation.Return = max(a.commits[revision-firstRevision].seen, operation.Call+1)
			}
			resolved[client].KeyValue = append(resolved[client].KeyValue, operation)
		}
	}
	return resolved
}
