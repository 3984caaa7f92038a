//go:build !linux

package stall

import "syscall"

// TCP connections are watched only on Linux.

func setMaxSegment(syscall.RawConn, int) {}

func socketCounters(syscall.RawConn) func() counters { return nil }
