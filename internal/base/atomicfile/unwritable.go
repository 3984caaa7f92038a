package atomicfile

import (
	"errors"
	"runtime"
	"slices"
	"syscall"
)

// DiskUnwritable reports whether err means that a file system is full, over quota or read-only.
func DiskUnwritable(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	causes := []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG, syscall.EROFS}
	if runtime.GOOS == "windows" {
		const writeProtect, handleDiskFull, diskFull, fileTooLarge, quotaExceeded = 19, 39, 112, 223, 1295
		causes = append(causes, writeProtect, handleDiskFull, diskFull, fileTooLarge, quotaExceeded)
	}
	return slices.Contains(causes, errno)
}
