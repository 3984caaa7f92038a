package space

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tapestry-dolr/tapestry/transfer"
)

const gib = 1 << 30

func emptyFile(t *testing.T) *os.File {
	f, err := os.Create(filepath.Join(t.TempDir(), "part"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

var chunk = bytes.Repeat([]byte{1}, transfer.ChunkSize)

func write(size, offset int64, verified bool) Write {
	if verified { // Such chunks arrive from the end of the file.
		return Write{chunk, size - offset, size, true}
	}
	return Write{chunk, offset + int64(len(chunk)), size, false}
}

func TestAdmit(t *testing.T) {
	hole := write(5*gib, 5*gib-transfer.ChunkSize, true)
	hole.Data = make([]byte, transfer.ChunkSize)
	for name, c := range map[string]struct {
		free  int64
		write Write
		fits  bool
	}{
		"verified size fills the disk": {5 * gib, write(5*gib, 5*gib-transfer.ChunkSize, true), true},
		"verified size is too large":   {5*gib - 1, write(5*gib, 5*gib-transfer.ChunkSize, true), false},
		"a hole":                       {2*checkInterval + 1, hole, true},
		"a hole at the reserve":        {2 * checkInterval, hole, false},
		"data after holes":             {gib, write(5*gib, 4*gib, true), true},
		"the rest fits":                {2 * gib, write(5*gib, gib, true), true},
		"claim leaves 1 GiB":           {5 * gib, write(4*gib, 0, false), true},
		"claim leaves less":            {5 * gib, write(4*gib+1, 0, false), false},
		"claim leaves less than 10 %":  {100 * gib, write(91*gib, 0, false), false},
		"claim on a small disk":        {gib, write(gib/2, 0, false), true},
	} {
		g := newGuard(emptyFile(t), func(string) int64 { return c.free })
		if err := g.Admit(c.write); (c.fits && err != nil) || (!c.fits && !errors.Is(err, syscall.ENOSPC)) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAdmitKeepsReserveBesideOtherWriters(t *testing.T) {
	free := int64(5 * gib)
	g := newGuard(emptyFile(t), func(string) int64 { return free })
	var written int64
	for ; written < 3*gib && g.Admit(write(3*gib, written, false)) == nil; written += transfer.ChunkSize {
		free -= 2 * transfer.ChunkSize
	}
	if written < gib || free < gib {
		t.Errorf("stopped after %d bytes, with %d free", written, free)
	}
}
