package access

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func TestLargestReportFitsInAReply(t *testing.T) {
	a := &acquaintances{changed: job.NewSignal()}
	in := rostersync.Introduction{Name: strings.Repeat("<", roster.MaxName)}
	for i := range maxAcquaintances + 1 {
		for _, former := range "abc" {
			a.add(idspace.ID{byte(i)}, &rostersync.Introduction{Name: strings.Repeat(string(former), roster.MaxName)})
		}
		a.add(idspace.ID{byte(i)}, &in)
	}
	b, _ := json.Marshal(report{Introduction: in, Acquaintances: reportable(a.all(), new(roster.Roster))})
	if r := decodeReport(b); len(b) > wire.MaxPayload || r == nil || r.Acquaintances[0].ID != (idspace.ID{1}) {
		t.Errorf("a report of %d bytes is too large, invalid or out of date", len(b))
	}
}

func TestNoticeKeepsTheLatestRemoval(t *testing.T) {
	for _, count := range []int{1, 200, 300, 2000} {
		all := []roster.Signed{{Kind: roster.Locked, Envelope: []byte("lock")}}
		for i := range count {
			all = append(all, roster.Signed{Kind: roster.Removed, At: int64(i + 1), Envelope: fmt.Appendf(nil, "%200d", i)})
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

func TestReportsNeitherBackdateNorClaimTheKey(t *testing.T) {
	known, other, key := idspace.ID{1}, idspace.ID{2}, rostersync.InvitationKey("signer")
	proof, err := rostersync.Sign(roster.NewSigner(known).Announce(), "n", key)
	if err != nil {
		t.Fatal(err)
	}
	c := newCensus(new(roster.Roster), []idspace.ID{proof.Signer})
	c.addAcquaintances([]acquaintance{{ID: known, Since: 9}}, true)
	c.addAcquaintances([]acquaintance{{ID: known, Since: 1, Signs: proof.Envelope}, {ID: other, Since: 1, Signs: proof.Envelope}}, false)
	if a, b := c.member(known), c.member(other); a.Joined.Unix() != 9 || a.Hearsay || !a.Signer || !b.Hearsay || b.Signer {
		t.Errorf("%+v, %+v", a, b)
	}
}

func TestAcquaintanceKeepsTheLatestNames(t *testing.T) {
	for _, renames := range []int{0, 1, maxFormerNames, maxFormerNames + 1} {
		var a acquaintance
		var names []string
		for i := range renames + 1 {
			names = append(names, fmt.Sprint(i))
			a.setName(names[i])
			a.setName("")
		}
		if want := names[max(0, renames-maxFormerNames):renames]; string(a.Name) != names[renames] || fmt.Sprintf("%s", a.Former) != fmt.Sprint(want) {
			t.Errorf("after %q: %q, formerly %q", names, a.Name, a.Former)
		}
	}
}

func TestReportsCannotRenameAHost(t *testing.T) {
	known, agreed, disputed := idspace.ID{1}, idspace.ID{2}, idspace.ID{3}
	c := newCensus(new(roster.Roster), nil)
	c.addAcquaintances([]acquaintance{{ID: known, Name: []byte("db")}}, true)
	for _, name := range []string{"laptop", "web"} {
		c.addAcquaintances([]acquaintance{
			{ID: known, Name: []byte("laptop"), Former: [][]byte{[]byte("db")}},
			{ID: agreed, Name: []byte("ci"), Former: [][]byte{[]byte(name)}},
			{ID: disputed, Name: []byte(name)},
		}, false)
	}
	_, former := c.sorted()
	for id, want := range map[idspace.ID]string{known: "db [laptop]", agreed: "ci [laptop web]", disputed: " [laptop web]"} {
		if got := fmt.Sprint(c.member(id).Name, " ", former[id]); got != want {
			t.Errorf("%v has the names %q, want %q", id, got, want)
		}
	}
}

func TestReportLimitsFormerNamesFairly(t *testing.T) {
	for _, hosts := range []int{1, maxReportedNames / maxFormerNames, maxReportedNames - 1, maxReportedNames, maxReportedNames + 1} {
		all := make([]acquaintance, hosts)
		for i := range all {
			for name := range maxFormerNames + 1 {
				all[i].setName(fmt.Sprint(name))
			}
		}
		names, withLatest := 0, 0
		for _, a := range reportable(all, new(roster.Roster)) {
			names += len(a.Former)
			if slices.ContainsFunc(a.Former, func(name []byte) bool { return string(name) == fmt.Sprint(maxFormerNames-1) }) {
				withLatest++
			}
		}
		if names != min(hosts*maxFormerNames, maxReportedNames) || withLatest != min(hosts, maxReportedNames) {
			t.Errorf("%d hosts: %d names, and %d hosts have their latest", hosts, names, withLatest)
		}
	}
}

func TestAcquaintancesStayInTheirOverlay(t *testing.T) {
	for secret, want := range []int{1, 0} {
		a := &acquaintances{secrets: []idspace.ID{{byte(secret)}}, trusted: func() []idspace.ID { return []idspace.ID{{7}} }}
		a.restore(savedAcquaintances{Secrets: []idspace.ID{{}}, List: []acquaintance{{Enforces: true}}})
		if len(a.list) != want || (want > 0 && a.list[0].Enforces) {
			t.Errorf("secret %d: %+v", secret, a.list)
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
			c.addAcquaintances(r.Acquaintances, false)
		}
		members, _ := c.sorted()
		if _, err := json.Marshal(members); err != nil || c.member(idspace.ID{1}).Name != "server" {
			t.Errorf("%v: %v", members, err)
		}
	})
}
