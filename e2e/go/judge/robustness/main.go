// Command robustness runs one of etcd's robustness traffic mixes against an empty store until its
// standard input is closed, and then checks the recorded history with etcd's validator.
//
// The validator needs the list of requests that took effect, which etcd reads from its raft log.
// Here that list comes from separate watches that see every revision (see commitLog).
//
// For each new revision, the command prints the time in microseconds since the Unix epoch. It
// exits 0 if it has written a verdict, whether or not the history is clean.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
)

var mixes = map[string]traffic.Traffic{
	"Kubernetes":         traffic.Kubernetes,
	"EtcdPutDeleteLease": traffic.EtcdPutDeleteLease,
}

type options struct {
	mix         string
	endpoints   string
	verdictFile string
	reportDir   string
	searchLimit time.Duration
}

func main() {
	var opts options
	flag.StringVar(&opts.mix, "mix", "Kubernetes", "the traffic: Kubernetes or EtcdPutDeleteLease")
	flag.StringVar(&opts.endpoints, "endpoints", "", "plaintext endpoints, separated by commas")
	flag.StringVar(&opts.verdictFile, "verdict", "", "file for the verdict")
	flag.StringVar(&opts.reportDir, "report", "", "directory for a history that is not clean")
	flag.DurationVar(&opts.searchLimit, "limit", 2*time.Minute, "timeout of the linearizability check")
	flag.Parse()
	if err := run(opts); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(opts options) error {
	mix, known := mixes[opts.mix]
	if !known {
		return fmt.Errorf("there is no traffic mix named %q", opts.mix)
	}
	if opts.endpoints == "" || opts.verdictFile == "" || opts.reportDir == "" {
		return errors.New("-endpoints, -verdict and -report are required")
	}
	logger, err := zap.NewProduction(zap.IncreaseLevel(zap.ErrorLevel), zap.AddStacktrace(zap.FatalLevel))
	if err != nil {
		return fmt.Errorf("create a logger: %w", err)
	}
	stop := make(chan struct{})
	go func() {
		// A read error ends the run just as the end of the input does.
		_, _ = io.Copy(io.Discard, os.Stdin)
		close(stop)
	}()
	log := newCommitLog(time.Now(), func() { fmt.Println(time.Now().UnixMicro()) })
	reports, err := record(context.Background(), mix, strings.Split(opts.endpoints, ","), log, stop, logger)
	if err != nil {
		return err
	}
	result := check(reports, log, mix.ExpectUniqueRevision(), opts.searchLimit, logger)
	if !result.Clean {
		if err := saveReports(opts.reportDir, reports, logger); err != nil {
			return fmt.Errorf("save the history: %w", err)
		}
	}
	text, err := json.MarshalIndent(result, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the verdict: %w", err)
	}
	return os.WriteFile(opts.verdictFile, append(text, '\n'), 0o644)
}

// saveReports writes the history in the format of etcd's own robustness reports.
func saveReports(directory string, reports []report.ClientReport, logger *zap.Logger) error {
	saved, err := report.NewTestReport(logger, directory, nil, nil)
	if err != nil {
		return err
	}
	saved.SetClientReports(reports)
	return saved.SaveEtcdData()
}
