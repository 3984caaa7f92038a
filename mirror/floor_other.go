//go:build !linux && !darwin && !freebsd

package mirror

func diskSpace(string) (free, size int64) { return 0, 0 }
