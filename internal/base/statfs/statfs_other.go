//go:build !linux && !darwin && !freebsd && !windows

package statfs

func space(string) (free, size int64, ok bool) { return 0, 0, false }
