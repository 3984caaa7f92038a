package health

import (
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
)

// WriteFix returns the advice for a failed write to the state directory. It judges by the text,
// because the error may come from another process.
func WriteFix(err error) string {
	is := func(errno syscall.Errno) bool { return strings.Contains(err.Error(), errno.Error()) }
	onWindows := func(errno syscall.Errno) bool { return runtime.GOOS == "windows" && is(errno) }
	const accessDenied, writeProtect = 5, 19
	const recovers = ", and a running daemon recovers automatically"
	switch {
	case is(syscall.EACCES), is(syscall.EPERM), onWindows(accessDenied):
		return "make the daemon's user the owner of the state directory and of its files" + recovers
	case is(syscall.EROFS), onWindows(writeProtect):
		return "make the disk writable" + recovers
	case is(syscall.ENOSPC), is(syscall.EDQUOT):
		return "free up disk space or inodes (df -h; df -i)" + recovers
	}
	return "free up disk space or repair the disk" + recovers
}

var omitGoAdvice atomic.Bool

// OmitGoAdvice makes GoAdvice return "" in this process. The tapestry command calls it, because
// its users have only flags and settings.
func OmitGoAdvice() { omitGoAdvice.Store(true) }

// GoAdvice returns a part of a message that refers to the Go API, or "" after OmitGoAdvice.
func GoAdvice(text string) string {
	if omitGoAdvice.Load() {
		return ""
	}
	return text
}
