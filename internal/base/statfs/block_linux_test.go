package statfs

import (
	"syscall"
	"testing"
)

func TestBlockSizeIsNotTransferSize(t *testing.T) {
	for _, s := range []syscall.Statfs_t{{Bsize: 1 << 20, Frsize: 4096}, {Bsize: 4096}} {
		if got := blockSize(&s); got != 4096 {
			t.Errorf("%+v: %v", s, got)
		}
	}
}
