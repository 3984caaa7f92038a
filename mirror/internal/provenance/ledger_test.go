package provenance

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

func open(t *testing.T, path string) *Ledger {
	t.Helper()
	l, _, err := Open(path, func(d blobs.Digest) bool { return d[0] == 1 })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func grant(p Principal) Grant {
	return Grant{Origin: "host", Scope: "host/app", Principal: p, Time: time.Now()}
}

func TestLedgerSurvivesCrash(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ledger")
	public, revoked, started := blobs.Digest{1}, blobs.Digest{2}, blobs.Digest{3}
	l := open(t, path)
	prove(l, revoked, grant(Everyone), grant("alice"))
	l.Suspend("host/app", Everyone, time.Now())
	prove(l, public, grant(Everyone))
	if l.Start(started, grant(Everyone)); !l.Public(started) {
		t.Error("an anonymous download is not public")
	}
	data, _ := os.ReadFile(path)
	if err := os.WriteFile(path, append(data, `{"sha256":"04`...), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second time, after a write that follows the torn line
		l = open(t, path)
		if !l.Public(public) || l.Public(revoked) || !l.Get(revoked).In("host/app") {
			t.Errorf("public: %+v, revoked: %+v", l.Get(public), l.Get(revoked))
		}
		if l.Public(started) || l.Get(started).Pending == nil {
			t.Errorf("interrupted download: %+v", l.Get(started))
		}
		prove(l, blobs.Digest{5}, grant("alice"))
	}
	if !l.Get(blobs.Digest{5}).From("host") {
		t.Error("the write after the torn line is lost")
	}
}

func TestLedgerStaysBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path, stored := filepath.Join(t.TempDir(), "ledger"), blobs.Digest{1}
		l := open(t, path)
		prove(l, stored, grant(Everyone))
		for i := range 5000 {
			time.Sleep(time.Hour)
			prove(l, blobs.Digest{2, byte(i), byte(i >> 8)}, grant(Everyone))
			if i%50 == 0 {
				prove(l, stored, grant(Principal(fmt.Sprint(i))))
			}
		}
		data, _ := os.ReadFile(path)
		if lines := bytes.Count(data, []byte("\n")); lines > 2*compactSlack || len(l.entries) > 2*compactSlack {
			t.Errorf("%d lines, %d records", lines, len(l.entries))
		}
		if r := l.Get(stored); !r.Public() || len(r.Grants) != maxEntries {
			t.Errorf("stored blob: public %v, %d grants", r.Public(), len(r.Grants))
		}
	})
}

func TestLedgerRetriesFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "missing", "ledger")
		l := open(t, path)
		prove(l, blobs.Digest{1}, grant("alice"))
		if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(retryInterval)
		prove(l, blobs.Digest{2}, grant("alice"))
		if !open(t, path).Get(blobs.Digest{1}).Known() {
			t.Error("the first record is lost")
		}
	})
}

func prove(l *Ledger, d blobs.Digest, grants ...Grant) {
	l.Merge(d, Record{Grants: grants}, func(Grant) bool { return true })
}

func TestReopenRestoresOnlyWhatWasPublic(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ledger")
	public, private, deleted := blobs.Digest{1}, blobs.Digest{2}, blobs.Digest{3}
	l := open(t, path)
	prove(l, public, grant(Everyone))
	prove(l, private, grant("alice"))
	prove(l, deleted, grant(Everyone))
	l.MarkGone(deleted, "host/app")
	l.Suspend("host/app", Everyone, time.Now())
	l = open(t, path)
	l.Reopen("host/app", time.Now())
	if !l.Public(public) || l.Public(private) || l.Public(deleted) {
		t.Errorf("got %+v", l.entries)
	}
}

func TestRecordKeepsLatestLocations(t *testing.T) {
	var r Record
	for n := 1; n <= maxLocations+1; n++ {
		r = r.withLocation(Location{Origin: "host", Scope: fmt.Sprint(n)})
		if len(r.Locations) != min(n, maxLocations) || !r.In(fmt.Sprint(n)) || r.In("1") != (n <= maxLocations) {
			t.Fatalf("after %d scopes: %v", n, r.Scopes())
		}
	}
}

func TestLedgerIndexesScopes(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ledger")
	l := open(t, path)
	for i := range byte(10) {
		g := grant("alice")
		g.Scope = fmt.Sprint("host/", i%5)
		prove(l, blobs.Digest{1, i}, g)
		g.Principal = "bob"
		prove(l, blobs.Digest{1, i}, g)
	}
	reopened := open(t, path)
	reopened.Seed(nil) // which rewrites the file
	for _, l := range []*Ledger{open(t, path), reopened, l} {
		if listed := l.InScope("host/1"); len(listed) != 2 || !l.HasGrant("host/1", "alice") || l.HasGrant("host/5", "alice") {
			t.Errorf("the scope has %v", listed)
		}
		if revoked := l.Suspend("host/1", "alice", time.Now()); len(revoked) != 2 || l.HasGrant("host/1", "alice") || !l.HasGrant("host/1", "bob") {
			t.Errorf("revoked %v", revoked)
		}
	}
}
