package atomicfile

import (
	"errors"
	"runtime"
	"syscall"
)

// DiskUnwritable reports whether err means that a file system is full, over quota or read-only.
func DiskUnwritable(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	if runtime.GOOS == "windows" {
		const writeProtect, handleDiskFull, diskFull, quotaExceeded = 19, 39, 112, 1295
		return errno == writeProtect || errno == handleDiskFull || errno == diskFull || errno == quotaExceeded
	}
	return errno == syscall.ENOSPC || errno == syscall.EDQUOT || errno == syscall.EFBIG || errno == syscall.EROFS
}
