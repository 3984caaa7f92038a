package atomicfile

import (
	"errors"
	"slices"
	"syscall"
)

// Shortage reports whether a file operation has failed because the process or the system lacks a
// resource, such as descriptors. That says nothing about the file.
func Shortage(err error) bool {
	causes := []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN, syscall.EINTR}
	return err != nil && slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}
