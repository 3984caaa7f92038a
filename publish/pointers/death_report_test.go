package pointers_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

func TestRankLastUntilRefuted(t *testing.T) {
	s := pointers.New(named("s0"), pointers.Limits{})
	near, far := longLived("x", "near"), longLived("x", "far")
	far.latency = time.Second
	sv := mustPut(t, s, near, 0, pointers.Stored).Pointer.Server
	mustPut(t, s, far, 0, pointers.Stored)
	requireFirst := func(want string) {
		t.Helper()
		mustCheck(t, s)
		if got := s.Live(near.key(), 1, 9); len(got) != 2 || got[0].Server.ID != named(want) {
			t.Fatalf("lookup returned %v, want %s first", got, want)
		}
	}
	requireFirst("near")
	for round := range 2 {
		at := mono.Time(10 * (round + 1))
		if !s.RankLast(sv, named("peer"), at) || s.RankLast(sv, named("another"), at) {
			t.Fatal("RankLast must return true for the first report and false for the second")
		}
		requireFirst("far")
		s.RestorePointers(sv, at)
		requireFirst("far") // a token issued at the time of the report does not refute it
		s.RestorePointers(sv, at+1)
		requireFirst("near")
	}
	if s.RankLast(sv, named("peer"), 50) || s.RankLast(sv, named("another"), 50) {
		t.Error("a reporter that was refuted twice is still trusted")
	}
	requireFirst("near")
	if !s.RankLast(sv, named("third"), 50) {
		t.Error("a reporter that was never refuted is not trusted")
	}
}

// The store tracks a bounded number of neighbors that have reported a server dead. At the limit, it
// forgets only neighbors that no longer store any of that server's pointers here.
func TestDeathReportsAreBounded(t *testing.T) {
	s := pointers.New(named("s0"), pointers.Limits{})
	d := longLived("x", "s")
	sv := mustPut(t, s, d, 0, pointers.Stored).Pointer.Server
	now := mono.Time(1)
	report := func(by string) bool {
		now += 10
		accepted := s.RankLast(sv, named(by), now)
		s.RestorePointers(sv, now+1)
		return accepted
	}
	// Fill the table of reporters with neighbors whose reports are refuted twice.
	for i := range 16 {
		by := fmt.Sprint("stays", i)
		d.from = by
		mustPut(t, s, d, 0, pointers.Same)
		for _, want := range []bool{true, true, false} {
			if report(by) != want {
				t.Fatalf("reporter %d must be trusted exactly twice", i)
			}
		}
	}
	if report("one more") {
		t.Error("a reporter beyond the limit was accepted")
	}
	for i := range 16 {
		if by := fmt.Sprint("stays", i); report(by) {
			t.Errorf("the refutations of %s were discarded", by)
		}
	}
	// Remove the pointers that half of the reporting neighbors sent.
	for i := range 8 {
		s.RemovePlacement(sv.Branch(named(fmt.Sprint("stays", i)), wire.Copy_COPY_PATH, false).Any())
	}
	if !report("one more") {
		t.Error("a new reporter was rejected although entries could be discarded")
	}
	if report("stays15") {
		t.Error("a refuted reporter that still has a branch is trusted again")
	}
	mustCheck(t, s)
}

func TestDeathReportAboutSelfIsIgnored(t *testing.T) {
	s := pointers.New(named("s0"), pointers.Limits{})
	own := longLived("x", "s0")
	own.until = 1 << 62
	sv := mustPut(t, s, own, 0, pointers.Stored).Pointer.Server
	if s.RankLast(sv, named("peer"), 5) || s.HidePointers(named("s0"), 5) != nil || !sv.Alive() {
		t.Error("the node marked itself as dead")
	}
	if live := s.Live(own.key(), 6, 1); len(live) != 1 {
		t.Errorf("lookup returned %v, want the own pointer", live)
	}
}
