// Usage: slowsync DELAY[/INTERVAL] PROGRAM [ARGUMENT...]
//
// Executes PROGRAM with DELAY added to every fsync and fdatasync. It uses seccomp_unotify(2), which
// also works for static binaries and, unlike ptrace, leaves signals and other system calls alone.
//
// With INTERVAL, the disk instead stalls for DELAY at random times, on average that far apart. A sync
// then waits only for the end of the current stall.
package main

import (
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// listenerFd is the supervisor's first inherited file.
const listenerFd = 3

// notification is the kernel's struct seccomp_notif.
type notification struct {
	id uint64
	_  [72]byte
}

// response is the kernel's struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// The filter and the supervisor's lifetime are bound to the thread that executes the program.
func init() { runtime.LockOSThread() }

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: slowsync DELAY[/INTERVAL] PROGRAM [ARGUMENT...]")
	}
	due, err := parseSchedule(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	if len(os.Args) == 2 {
		supervise(due)
	}
	supervisor := exec.Command("/proc/self/exe", os.Args[1])
	supervisor.ExtraFiles = []*os.File{interceptSyncs()}
	supervisor.Stderr = os.Stderr
	supervisor.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := supervisor.Start(); err != nil {
		log.Fatal(err)
	}
	log.Fatal(syscall.Exec(os.Args[2], os.Args[2:], os.Environ()))
}

// interceptSyncs makes this thread's syncs wait for a response on the returned file.
func interceptSyncs() *os.File {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		log.Fatal(err)
	}
	// Without the second flag, a signal would restart the delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		log.Fatalf("cannot install the seccomp filter, which needs Linux 5.19: %v", errno)
	}
	return os.NewFile(fd, "listener")
}

// schedule returns the time at which a sync that begins now may continue.
type schedule func(now time.Time) time.Time

func parseSchedule(text string) (schedule, error) {
	delayText, intervalText, hasInterval := strings.Cut(text, "/")
	delay, err := time.ParseDuration(delayText)
	if err != nil || !hasInterval {
		return func(now time.Time) time.Time { return now.Add(delay) }, err
	}
	interval, err := time.ParseDuration(intervalText)
	stallEnd := time.Now()
	return func(now time.Time) time.Time {
		for stallEnd.Before(now) {
			stallEnd = stallEnd.Add(time.Duration(rand.ExpFloat64()*float64(interval-delay)) + delay)
		}
		if stallEnd.Sub(now) > delay {
			return now
		}
		return stallEnd
	}, err
}

// supervise lets each sync continue when it is due. It never returns.
func supervise(due schedule) {
	for {
		var call notification
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listenerFd, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
		switch errno {
		case 0:
			go resume(call.id, due(time.Now()))
		case unix.EINTR, unix.ENOENT:
		default:
			log.Fatalf("cannot receive a sync: %v", errno)
		}
	}
}

func resume(id uint64, due time.Time) {
	// Go's timers round up to a millisecond.
	for left := time.Until(due); left > 0; left = time.Until(due) {
		pause := unix.NsecToTimespec(left.Nanoseconds())
		_ = unix.Nanosleep(&pause, nil)
	}
	answer := response{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	// Any other error means that the caller was killed.
	for errno := unix.EINTR; errno == unix.EINTR; {
		_, _, errno = unix.Syscall(unix.SYS_IOCTL, listenerFd, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&answer)))
	}
}
