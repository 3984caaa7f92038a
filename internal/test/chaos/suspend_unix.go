//go:build unix

package main

import (
	"errors"
	"os"
	"syscall"
	"time"
)

// suspend stops a process for a while.
func suspend(p *os.Process, lasts time.Duration) error {
	err := p.Signal(syscall.SIGSTOP)
	time.Sleep(lasts)
	return errors.Join(err, p.Signal(syscall.SIGCONT))
}
