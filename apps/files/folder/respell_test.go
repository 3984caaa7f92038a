package folder

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

// ignoreCase makes the probes find a file system that ignores case. The step exfat uses a real one.
func ignoreCase(t *testing.T) {
	probeName := testHookProbeName
	t.Cleanup(func() { testHookProbeName = probeName })
	testHookProbeName = fold
}

func TestRespellingTakesOneRun(t *testing.T) {
	ignoreCase(t)
	r := newReplica(t, build(t, "Photos/Summer/a", "1", "Photos/b", "22", "Notes", "3"))
	next := build(t, "photos/summer/a", "1", "photos/b", "22", "notes", "3")
	r.get(next)
	wantTree(t, r.dir, dump(t, next))
}

func TestRespellingMovesTheUsersFiles(t *testing.T) {
	ostest.SkipInWine(t, "renames that change only the letter case")
	ignoreCase(t)
	r := newReplica(t, build(t, "Photos/2024/Summer/a", "1", "Photos/old", "22"))
	must(t, os.WriteFile(r.dir+"/Photos/2024/Summer/mine", []byte("mine"), 0o666))
	next := build(t, "photos/2024/summer/a", "1")
	for range 2 {
		r.get(next)
		wantTree(t, r.dir, dump(t, build(t, "photos/2024/summer/a", "1", "photos/2024/summer/mine", "mine")))
	}
}

func TestRespellingWaitsForStaleLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		src := build(t, "early", "1", "late", "22")
		r := newReplica(t, src)
		target := r.prepare(src)
		defer target.Close()
		time.AfterFunc(time.Second-1, func() { os.Remove(r.dir + "/early") })
		for _, c := range []struct {
			path string
			want time.Duration
		}{{"absent", 0}, {"early", time.Second}, {"late", staleLookupTimeout - time.Second}, {"late", 0}} {
			began := time.Now()
			if target.switcher.respeller.awaitAbsence(c.path); time.Since(began) != c.want {
				t.Errorf("%s: waited %v, want %v", c.path, time.Since(began), c.want)
			}
		}
	})
}
