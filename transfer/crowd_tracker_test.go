package transfer

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
)

func TestTrackerLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tr tracker
		join := func(crowd byte, name int) (reports bool, predecessor peer.ID) {
			id := peer.ID(fmt.Sprint(name))
			m, p := tr.join(tapestry.GUID{crowd}, id, report{Peer: &peer.AddrInfo{ID: id}, Place: new(place), Left: 1 << 30}, func() place { return place{} })
			if m != nil {
				p = <-m.plans
			}
			if len(p.Upstream) > 0 {
				predecessor = p.Upstream[0].ID
			}
			return m != nil, predecessor
		}
		for i := range byte(maxReportersPerPeer + 1) {
			if reports, _ := join(i, 0); reports != (i < maxReportersPerPeer) {
				t.Errorf("crowd %d of one peer: reports = %v", i, reports)
			}
		}
		if reports, predecessor := join(0, 0); reports || predecessor != "" {
			t.Error("a peer has joined a crowd twice")
		}
		for i := 1; i <= maxMembers; i++ {
			want := peer.ID(fmt.Sprint(i - 1))
			if i == maxMembers {
				want = ""
			}
			if reports, predecessor := join(0, i); predecessor != want || reports != (i+maxReportersPerPeer <= maxReporters) {
				t.Fatalf("member %d follows %q; reports = %v", i, string(predecessor), reports)
			}
		}
	})
}

func TestMemberWithLocalChunksLeads(t *testing.T) {
	const left = 100 * ChunkSize
	for _, c := range []struct {
		local, behind int64
		zone          string
		leads         bool
	}{
		{0, 0, "a", false}, {ChunkSize - 1, 0, "a", false}, {ChunkSize, 0, "a", true},
		{ChunkSize, 1, "a", false}, {ChunkSize + 1, 1, "a", true},
		{left, ChunkSize - 1, "a", true}, {left, ChunkSize + 1, "a", false}, // The first would not wait.
		{left, 0, "b", false},
	} {
		in := func(zone string) *place { return &place{zone, map[uint32]time.Duration{0: 0}} }
		crowd := chain{origin: *in("a")}
		first := crowd.join(report{Peer: &peer.AddrInfo{ID: "1"}, Place: in("a"), Left: left}, time.Time{})
		second := crowd.join(report{Peer: &peer.AddrInfo{ID: "2"}, Place: in(c.zone), Left: left + c.behind, Local: c.local}, time.Time{})
		if leads, follows := first.predecessor == second, second.predecessor == first; leads != c.leads || follows == c.leads {
			t.Errorf("%+v: the second member leads: %v, follows: %v", c, leads, follows)
		}
	}
}

// firstReport describes a peer that has two chunks left.
func firstReport(name int, local int64) report {
	site := &place{"a", map[uint32]time.Duration{0: 0}}
	return report{Peer: &peer.AddrInfo{ID: peer.ID(fmt.Sprint(name))}, Place: site, Left: 2 * ChunkSize, Local: local}
}

func TestAdvancesAreLimited(t *testing.T) {
	var crowd chain
	var now time.Time
	first := crowd.join(firstReport(-1, 0), now)
	for i := range maxAdvances + 1 {
		for attempt := range 2 {
			m := crowd.join(firstReport(i, ChunkSize), now)
			if leads := first.predecessor == m; leads != (attempt == 0 && i < maxAdvances) {
				t.Fatalf("peer %d, attempt %d: leads = %v", i, attempt, leads)
			}
			crowd.remove(m)
		}
	}
}

func TestFailedLeaderEndsAdvances(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		var crowd chain
		var now time.Time
		first := crowd.join(firstReport(0, 0), now)
		liar := crowd.join(firstReport(1, ChunkSize), now)
		if leaves {
			crowd.leave(liar, now)
		}
		crowd.report(first, report{Left: first.left, Failed: liar.peer.ID}, now)
		if next := crowd.join(firstReport(2, 2*ChunkSize), now); next.predecessor != first {
			t.Errorf("leaves = %v: another peer has advanced", leaves)
		}
	}
}

func TestOnlyReportersAdvance(t *testing.T) {
	for others, want := range map[int]bool{maxReporters - 2: true, maxReporters - 1: false} {
		tr := tracker{reporters: make([]peer.ID, others)}
		here := func() place { return place{} }
		first, _ := tr.join(tapestry.GUID{}, "0", firstReport(0, 0), here)
		tr.join(tapestry.GUID{}, "1", firstReport(1, ChunkSize), here)
		if leads := first.predecessor != nil; leads != want {
			t.Errorf("%d other reporters: leads = %v", others, leads)
		}
	}
}

func TestWindowFollowsDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQueue([]Item{{Size: 1 << 30}})
		s := &source{server: new(server), open: true, window: minWindow, requests: make(chan *task, maxRequests)}
		q.assign(s, nil)
		for _, want := range []int64{minWindow + ChunkSize, minWindow} {
			time.Sleep(targetDelay * 2 / 3)
			q.received(s, <-s.requests, &chunk{received: time.Now()})
			if s.window != want {
				t.Errorf("window = %d, want %d", s.window, want)
			}
		}
	})
}

// The link delivers whole frames, at 2 kB/s.
func TestOnlySilenceTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 300_000
		client, near := net.Pipe()
		far, server := net.Pipe()
		defer server.Close()
		go func() {
			frame := make([]byte, bufferSize)
			for n, err := far.Read(frame); err == nil; n, err = far.Read(frame) {
				time.Sleep(time.Duration(n) * time.Second / 2000)
				near.Write(frame[:n])
			}
		}()
		go (&rampWriter{to: deadlineWriter{server}}).Write(make([]byte, size))
		if n, err := io.Copy(io.Discard, bufio.NewReaderSize(&gapReader{conn: client}, bufferSize)); n != size || !os.IsTimeout(err) {
			t.Errorf("got %d of %d bytes: %v", n, size, err)
		}
	})
}

func TestPatchingLeaderStaysOnlyIfItMayHaveFinished(t *testing.T) {
	const size = 100 * ChunkSize
	for done, stays := range map[int64]bool{0: true, ChunkSize: false, size * 3 / 4: true} {
		var crowd chain
		now := time.Unix(0, 0)
		join := func(name int) *member {
			r := firstReport(name, 0)
			r.Left, r.Patches = size, true
			return crowd.join(r, now)
		}
		leader, follower := join(0), join(1)
		crowd.report(leader, report{Left: size}, now)
		now = now.Add(time.Second)
		crowd.report(leader, report{Left: size - done, Rate: 1000}, now)
		crowd.leave(leader, now)
		if got := follower.predecessor == leader; got != stays {
			t.Errorf("after %d bytes: stays = %v", done, got)
		}
	}
}
