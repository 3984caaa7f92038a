//go:build darwin || freebsd

package statfs

import "syscall"

func blockSize(s *syscall.Statfs_t) float64 { return float64(s.Bsize) }
