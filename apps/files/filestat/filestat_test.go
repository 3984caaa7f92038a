package filestat

import (
	"errors"
	"os"
	"testing"
	"time"
)

func TestVersionRevealsReplacementWithEqualTime(t *testing.T) {
	t.Chdir(t.TempDir())
	version := func() Version {
		info, err := os.Stat("file")
		if err != nil {
			t.Fatal(err)
		}
		return VersionOf(info)
	}
	var former Version
	for range 2 {
		at := time.Unix(1e9, 0)
		if err := errors.Join(os.WriteFile("next", nil, 0o600), os.Chtimes("next", at, at), os.Rename("next", "file")); err != nil {
			t.Fatal(err)
		}
		current, again := version(), version()
		if current == former || current != again {
			t.Errorf("%v before the replacement, then %v and %v", former, current, again)
		}
		former = current
	}
}
