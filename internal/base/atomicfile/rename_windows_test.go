package atomicfile

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/windows"
)

func TestRenameWaitsForOtherReader(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	must(t, os.WriteFile(path, nil, 0o600))
	reader, err := os.Open(path)
	must(t, err)
	defer reader.Close()
	defer func() { sleep = windows.SleepEx }()

	sleep = func(uint32, bool) uint32 { return 0 }
	if err := place(dir); !isInUse(err) {
		t.Fatalf("while the reader stays: %v", err)
	}
	sleep = func(uint32, bool) uint32 {
		reader.Close()
		return 0
	}
	must(t, place(dir))
	wantWhole(t, dir)
}
