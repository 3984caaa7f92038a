package atomicfile

import (
	"errors"
	"runtime"
	"slices"
	"syscall"
)

// Shortage reports whether a file operation has failed because the process or the system lacks a
// resource, such as descriptors, or because another program has locked the file on Windows. That
// says nothing about its contents.
func Shortage(err error) bool {
	causes := []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN, syscall.EINTR}
	if runtime.GOOS == "windows" {
		const tooManyOpenFiles, notEnoughMemory, outOfMemory, noSystemResources syscall.Errno = 4, 8, 14, 1450
		const sharingViolation, lockViolation syscall.Errno = 32, 33
		causes = append(causes, tooManyOpenFiles, notEnoughMemory, outOfMemory, noSystemResources, sharingViolation, lockViolation)
	}
	return err != nil && slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}
