package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

const (
	// settleTimeout bounds the first read, and the last write until the commit log has it.
	settleTimeout = time.Minute
	// stopGrace is how long requests without a deadline may take after the traffic has stopped.
	stopGrace = time.Second
	// controlTimeout is the deadline of a compaction, and of one attempt at the last write.
	controlTimeout = time.Second
	// compactedWatchTimeout is how long a watch from the compacted revision stays open.
	compactedWatchTimeout = 100 * time.Millisecond
	// retryPause keeps a loop from spinning on an endpoint that refuses at once.
	retryPause = 50 * time.Millisecond
	// keyCount is the number of keys in etcd's own runs of these mixes.
	keyCount = 10
)

// record runs the traffic until stop is closed, and returns what the clients saw. By then, log
// holds every revision.
func record(ctx context.Context, mix traffic.Traffic, endpoints []string, log *commitLog, stop <-chan struct{}, logger *zap.Logger) ([]report.ClientReport, error) {
	ctx, cancel := context.WithCancel(ctx)
	var observers sync.WaitGroup
	defer observers.Wait()
	defer cancel()

	clients := client.NewSet(identity.NewIDProvider(), log.baseTime)
	defer clients.Close()
	// etcd's check retries for ever, even after its context has ended.
	empty := make(chan error, 1)
	go func() { empty <- traffic.CheckEmptyDatabaseAtStart(ctx, logger, endpoints, clients) }()
	select {
	case err := <-empty:
		if err != nil {
			return nil, err
		}
	case <-time.After(settleTimeout):
		return nil, fmt.Errorf("none of %v answered a read", endpoints)
	}
	for _, endpoint := range endpoints {
		observers.Go(func() { log.observe(ctx, endpoint) })
	}
	if err := simulate(ctx, boundedCompaction{mix, log}, endpoints, clients, stop, logger); err != nil {
		return nil, err
	}
	if err := writeLast(ctx, endpoints, clients, log); err != nil {
		return nil, err
	}
	return clients.Reports(), nil
}

func simulate(ctx context.Context, mix traffic.Traffic, endpoints []string, clients *client.ClientSet, stop <-chan struct{}, logger *zap.Logger) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()

	profile, watches, compaction := traffic.KeyValueMedium, traffic.WatchDefault, traffic.CompactionDefault
	limiter := rate.NewLimiter(rate.Limit(profile.MaximalQPS), profile.BurstableQPS)
	keys, objects := traffic.NewKeyStore(keyCount, "key"), traffic.NewKubernetesStorage()
	err := errors.Join(
		traffic.SimulateKeyValueTraffic(ctx, &running, &profile, endpoints, clients, mix, traffic.RunTrafficLoopParam{
			QPSLimiter:                         limiter,
			IDs:                                clients.IdentityProvider(),
			LeaseIDStorage:                     identity.NewLeaseIDStorage(),
			NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
			KeyStore:                           keys,
			Storage:                            objects,
			Finish:                             stop,
		}),
		traffic.SimulateWatchTraffic(ctx, &running, &watches, endpoints, clients, mix, traffic.RunWatchLoopParam{
			Config:     watches,
			QPSLimiter: limiter,
			KeyStore:   keys,
			Storage:    objects,
			Finish:     stop,
			Logger:     logger,
		}),
		traffic.SimulateCompactionTraffic(ctx, &running, &compaction, endpoints, clients, mix, traffic.RunCompactLoopParam{
			Period: compaction.Period,
			Finish: stop,
		}),
	)
	if err != nil {
		return fmt.Errorf("start the traffic: %w", err)
	}
	<-stop
	time.Sleep(stopGrace)
	return nil
}

// writeLast ends the history with an acknowledged write, and waits until the log has it.
func writeLast(ctx context.Context, endpoints []string, clients *client.ClientSet, log *commitLog) error {
	writer, err := clients.NewClient(endpoints)
	if err != nil {
		return err
	}
	last := int64(math.MaxInt64)
	for deadline := time.Now().Add(settleTimeout); time.Now().Before(deadline); time.Sleep(retryPause) {
		if log.lastRevision() >= last {
			return nil
		}
		if last != math.MaxInt64 {
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, controlTimeout)
		response, err := writer.Put(attempt, "last", fmt.Sprint(clients.IdentityProvider().NewRequestID()))
		cancel()
		if err == nil {
			last = response.Header.Revision
		}
	}
	if last == math.MaxInt64 {
		return errors.New("the last write was not acknowledged")
	}
	return fmt.Errorf("the watches ended at revision %d of %d", log.lastRevision(), last)
}

// boundedCompaction is a mix whose compactions never overtake the commit log. etcd's own loops can,
// and the revisions in between would then be unknown.
type boundedCompaction struct {
	traffic.Traffic
	log *commitLog
}

// RunCompactLoop compacts at a deletion where it can, and then watches from that revision, because
// this is where a store is most likely to drop an event (etcd-io/etcd#18089).
func (mix boundedCompaction) RunCompactLoop(ctx context.Context, compactor *client.RecordingClient, param traffic.RunCompactLoopParam) {
	// Revisions only increase, so a compaction in doubt cannot change the result of a later one.
	var attempted int64
	for {
		select {
		case <-ctx.Done():
			return
		case <-param.Finish:
			return
		case <-time.After(param.Period):
		}
		revision, found := mix.log.compactionTarget(attempted)
		if !found {
			continue
		}
		attempted = revision
		if compact(ctx, compactor, revision) != nil {
			continue
		}
		// The model expects both of these to be refused.
		_ = compact(ctx, compactor, revision)
		_ = compact(ctx, compactor, math.MaxInt32)

		watch, cancel := context.WithTimeout(ctx, compactedWatchTimeout)
		for range compactor.Watch(watch, "", revision, true, true, true) {
		}
		cancel()
	}
}

func compact(ctx context.Context, compactor *client.RecordingClient, revision int64) error {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	_, err := compactor.Compact(ctx, revision)
	return err
}
