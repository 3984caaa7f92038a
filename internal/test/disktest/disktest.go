//go:build linux || darwin

// Package disktest simulates a full disk by limiting the size of the files that a process writes.
package disktest

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

const childVariable = "TAPESTRY_DISKTEST"

// Delegate runs the top-level test t in a child process, and returns true. In the child, it returns
// false. A limit would otherwise affect other tests, and the files of the testing package.
func Delegate(t *testing.T) bool {
	t.Helper()
	if os.Getenv(childVariable) != "" {
		return false
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	child.Env = append(os.Environ(), childVariable+"=1")
	if output, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
	return true
}

// Limit makes writes beyond the given file size fail, until free is called or the test ends.
func Limit(t *testing.T, bytes uint64) (free func()) {
	t.Helper()
	var before syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &before); err != nil {
		t.Fatal(err)
	}
	free = func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &before); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(free)
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: bytes, Max: before.Max}); err != nil {
		t.Fatal(err)
	}
	return free
}
