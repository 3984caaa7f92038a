package access

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/host/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

func TestLargestReportFitsInAReply(t *testing.T) {
	a := &acquaintances{changed: job.NewSignal()}
	in := rostersync.Introduction{Name: strings.Repeat("<", roster.MaxName)}
	for i := range maxAcquaintances + 1 {
		a.add(idspace.ID{byte(i)}, &in)
	}
	b, _ := json.Marshal(report{Introduction: in, Acquaintances: a.all()})
	if r := decodeReport(b); len(b) > wire.MaxPayload || r == nil || r.Acquaintances[0].ID != (idspace.ID{1}) {
		t.Errorf("a report of %d bytes decodes to %v", len(b), r)
	}
}

func TestNoticeKeepsTheLatestRemoval(t *testing.T) {
	for _, count := range []int{1, 200, 300, 2000} {
		all := []roster.Signed{{Statement: roster.Statement{Kind: roster.Locked}, Envelope: []byte("lock")}}
		for i := range count {
			all = append(all, roster.Signed{Statement: roster.Statement{Kind: roster.Removed, At: int64(i + 1)}, Envelope: fmt.Appendf(nil, "%200d", i)})
		}
		var got [][]byte
		b := encodeNotice(new(roster.Roster).With(all))
		if json.Unmarshal(b, &got) != nil || len(b) > wire.MaxPayload || string(got[len(got)-1]) != string(all[count].Envelope) {
			t.Fatalf("%d removals: a notice of %d bytes with %d statements", count, len(b), len(got))
		}
		if hasLock := string(got[0]) == "lock"; hasLock != (len(got) == len(all)) {
			t.Errorf("%d removals: the lock must come with the whole roster", count)
		}
	}
}

// FuzzReport checks that no report renames a running host, or makes the list unusable.
func FuzzReport(f *testing.F) {
	for _, since := range []int64{0, 1e9, 1e18} {
		b, _ := json.Marshal(report{Acquaintances: []acquaintance{{ID: idspace.ID{1}, Name: []byte("other"), Since: since}}})
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, r := newCensus(new(roster.Roster), nil), decodeReport(b)
		c.addRunning(&runningNode{idspace.ID{1}, "server", r})
		if r != nil {
			c.addAcquaintances(r.Acquaintances)
		}
		if _, err := json.Marshal(c.sorted()); err != nil || c.member(idspace.ID{1}).Name != "server" {
			t.Errorf("%v: %v", c.sorted(), err)
		}
	})
}
