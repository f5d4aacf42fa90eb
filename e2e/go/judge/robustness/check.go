package main

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

// maxProblems bounds the problems in one verdict.
const maxProblems = 20

// verdict has the fields of the judge's verdict, and counts of the requests that it never sends.
type verdict struct {
	Clean          bool     `json:"clean"`
	Operations     int      `json:"operations"`
	Acknowledged   int      `json:"acknowledged"`
	InDoubt        int      `json:"inDoubt"`
	InDoubtApplied int      `json:"doubtHappened"`
	Reads          int      `json:"reads"`
	WatchEvents    int      `json:"watchEvents"`
	Revisions      int      `json:"revisions"`
	Compactions    int      `json:"compactions"`
	Revocations    int      `json:"revocations"`
	Linearizable   string   `json:"linearizable"`
	Watch          string   `json:"watch"`
	Serializable   string   `json:"serializable"`
	Seconds        float64  `json:"seconds"`
	Problems       []string `json:"problems"`
}

// check validates a history against the commit log, whose observers must have ended. A check that
// was skipped or timed out is a problem.
func check(reports []report.ClientReport, log *commitLog, uniqueRevisions bool, searchLimit time.Duration, logger *zap.Logger) (result verdict) {
	started := time.Now()
	attributed := attribute(reports, log.commits)
	result = count(reports, attributed)
	result.Problems = slices.Concat(log.problems, attributed.problems)
	defer func() {
		// etcd's model panics at what no store can do, such as an event of a future revision.
		if reason := recover(); reason != nil {
			result.Problems = append(result.Problems, fmt.Sprint("the model cannot follow the history: ", reason))
		}
		result.Problems = result.Problems[:min(len(result.Problems), maxProblems)]
		result.Clean = len(result.Problems) == 0
		result.Seconds = time.Since(started).Seconds()
	}()

	resolved, persisted := attributed.resolve(reports), asRequests(log.commits)
	config := validate.Config{ExpectRevisionUnique: uniqueRevisions}
	checks := validate.ValidateAndReturnVisualize(logger, config, resolved, persisted, searchLimit)
	result.Linearizable = checks.Linearization.String()
	result.Watch, result.Serializable = checks.Watch.String(), checks.Serializable.String()
	if err := checks.Error(); err != nil {
		result.Problems = append(result.Problems, err.Error())
	} else if checks.Watch.Status != validate.Success || checks.Serializable.Status != validate.Success {
		result.Problems = append(result.Problems, "nothing was written, so there is no verdict")
	}
	result.Problems = append(result.Problems, compareReads(resolved, model.NewReplay(persisted))...)
	return result
}

// compareReads checks linearizable reads against the commit log. The validator checks watches
// against the log and reads against each other, so an event that every watch lacks would pass it.
func compareReads(reports []report.ClientReport, replay *model.EtcdReplay) (problems []string) {
	for _, client := range reports {
		for _, operation := range client.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			if request.Type != model.Range || request.Range.Revision != 0 {
				continue
			}
			state, err := replay.StateForRevision(response.Revision)
			if err != nil {
				problems = append(problems, err.Error())
			} else if _, expected := state.Step(request); !reflect.DeepEqual(expected.Range, response.Range) {
				problems = append(problems, fmt.Sprintf("a read of %q at revision %d differs from the events", request.Range.Start, response.Revision))
			}
		}
	}
	return problems
}

func count(reports []report.ClientReport, attributed *attribution) verdict {
	counts := verdict{Revisions: len(attributed.commits)}
	for _, client := range reports {
		counts.Operations += len(client.KeyValue)
		counts.WatchEvents += client.WatchEventCount()
		for index, operation := range client.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			switch failed := response.Error != ""; {
			case request.IsRead():
				if !failed {
					counts.Reads++
				}
			case failed:
				counts.InDoubt++
				if _, applied := attributed.revisions[&client.KeyValue[index]]; applied {
					counts.InDoubtApplied++
				}
			case response.ClientError == "":
				counts.Acknowledged++
				if request.Type == model.Compact {
					counts.Compactions++
				} else if request.Type == model.LeaseRevoke {
					counts.Revocations++
				}
			}
		}
	}
	return counts
}
