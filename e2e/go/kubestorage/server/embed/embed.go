// Package embed replaces etcd's package of the same name, as far as Kubernetes' storage tests use it.
// It runs the program named etcd in PATH instead of a server in the test's process.
package embed

import (
	"bufio"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

const (
	readyLine   = "ready to serve client requests"
	stopTimeout = 10 * time.Second
)

// Config has the fields that the tests set.
type Config struct {
	Name, Dir, InitialCluster             string
	ListenPeerUrls, AdvertisePeerUrls     []url.URL
	ListenClientUrls, AdvertiseClientUrls []url.URL
	ClientTLSInfo                         transport.TLSInfo
	WatchProgressNotifyInterval           time.Duration
	// The server always syncs, and logs to the test's standard error.
	UnsafeNoFsync    bool
	ZapLoggerBuilder func(*Config) error
}

// NewConfig returns the default configuration.
func NewConfig() *Config { return &Config{Name: "default"} }

// NewZapLoggerBuilder returns a builder that does nothing.
func NewZapLoggerBuilder(*zap.Logger) func(*Config) error {
	return func(*Config) error { return nil }
}

// InitialClusterFromName describes a cluster of one member.
func (c *Config) InitialClusterFromName(name string) string {
	return name + "=" + c.AdvertisePeerUrls[0].String()
}

func (c *Config) flags() []string {
	var flags []string
	add := func(name string, values ...string) {
		if value := strings.Join(values, ","); value != "" {
			flags = append(flags, "--"+name+"="+value)
		}
	}
	add("name", c.Name)
	add("data-dir", c.Dir)
	add("initial-cluster", c.InitialCluster)
	add("listen-peer-urls", texts(c.ListenPeerUrls)...)
	add("initial-advertise-peer-urls", texts(c.AdvertisePeerUrls)...)
	add("listen-client-urls", texts(c.ListenClientUrls)...)
	add("advertise-client-urls", texts(c.AdvertiseClientUrls)...)
	add("cert-file", c.ClientTLSInfo.CertFile)
	add("key-file", c.ClientTLSInfo.KeyFile)
	add("trusted-ca-file", c.ClientTLSInfo.TrustedCAFile)
	if c.WatchProgressNotifyInterval != 0 {
		add("watch-progress-notify-interval", c.WatchProgressNotifyInterval.String())
	}
	return flags
}

func texts(urls []url.URL) []string {
	var all []string
	for _, u := range urls {
		all = append(all, u.String())
	}
	return all
}

// Server is a running process.
type Server struct {
	clientURLs    []string
	process       *os.Process
	ready, exited chan struct{}
}

// ReadyNotify returns a channel that is closed when the server accepts requests.
func (s *Server) ReadyNotify() <-chan struct{} { return s.ready }

// Cluster returns the server, which is the only member.
func (s *Server) Cluster() *Server { return s }

// ClientURLs returns the advertised client URLs.
func (s *Server) ClientURLs() []string { return s.clientURLs }

// Stop terminates the process and waits for it.
func (s *Server) Stop() {
	// Both signals fail only if the process has already exited.
	_ = s.process.Signal(syscall.SIGTERM)
	select {
	case <-s.exited:
	case <-time.After(stopTimeout):
		_ = s.process.Kill()
		<-s.exited
	}
}

// Etcd is what StartEtcd returns.
type Etcd struct {
	Server *Server
	errors chan error
}

// Close stops the server.
func (e *Etcd) Close() { e.Server.Stop() }

// Err returns a channel that receives the result of the process when it exits.
func (e *Etcd) Err() <-chan error { return e.errors }

// StartEtcd starts the server without waiting until it is ready.
func StartEtcd(c *Config) (*Etcd, error) {
	command := exec.Command("etcd", c.flags()...)
	output, err := command.StderrPipe()
	if err != nil {
		return nil, err
	}
	command.Stdout = command.Stderr
	if err := command.Start(); err != nil {
		return nil, err
	}
	server := &Server{texts(c.AdvertiseClientUrls), command.Process, make(chan struct{}), make(chan struct{})}
	etcd := &Etcd{server, make(chan error, 1)}
	go func() {
		ready := false
		for lines := bufio.NewScanner(output); lines.Scan(); {
			fmt.Fprintln(os.Stderr, lines.Text())
			if !ready && strings.Contains(lines.Text(), readyLine) {
				ready = true
				close(server.ready)
			}
		}
		etcd.errors <- exitError(command)
		close(server.exited)
	}()
	return etcd, nil
}

// exitError waits for the process. etcd ends a graceful shutdown by raising SIGTERM again.
func exitError(command *exec.Cmd) error {
	err := command.Wait()
	if status, ok := command.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signal() == syscall.SIGTERM {
		return nil
	}
	return err
}
