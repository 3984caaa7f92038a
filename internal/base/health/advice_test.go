package health

import (
	"errors"
	"io/fs"
	"maps"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

func TestWriteFixFollowsTheError(t *testing.T) {
	advice := map[syscall.Errno]string{syscall.EACCES: "owner", syscall.EROFS: "writable", syscall.ENOSPC: "df -h", syscall.EIO: "repair"}
	if runtime.GOOS == "windows" {
		const accessDenied, writeProtect, diskFull = 5, 19, 112
		maps.Copy(advice, map[syscall.Errno]string{accessDenied: "owner", writeProtect: "writable", diskFull: "free up"})
	}
	for errno, want := range advice {
		remote := errors.New((&fs.PathError{Op: "open", Path: "LOG", Err: errno}).Error())
		if got := WriteFix(remote); !strings.Contains(got, want) {
			t.Errorf("%v: %q, want %q in it", remote, got, want)
		}
	}
}
