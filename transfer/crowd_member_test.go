package transfer

import (
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
)

func TestTrackerIsLowestOfEarlierNearServers(t *testing.T) {
	var candidates []*server
	add := func(id peer.ID, rtt time.Duration) {
		replica := tapestry.Replica{ID: tapestry.ID{id[0]}, Peer: peer.AddrInfo{ID: id}, RTT: rtt, Measured: true}
		candidates = append(candidates, &server{Replica: replica})
	}
	add("e", time.Millisecond)
	add("d", time.Millisecond)
	add("c", time.Millisecond)
	add("b", time.Millisecond) // It has failed.
	add("a", time.Second)
	for earlier, want := range map[string]peer.ID{"": "c", "e": "e", "ed": "d", "ab": "c", "abe": "e", "z": "c"} {
		d := Download{History: new(History)}
		d.History.Failed("b")
		for _, id := range []byte(earlier) {
			d.EarlierServers = append(d.EarlierServers, tapestry.ID{id})
		}
		if got := d.newRun(t.Context(), nil).trackerAmong(candidates).Peer.ID; got != want {
			t.Errorf("earlier servers %q: the tracker is %q, want %q", earlier, string(got), string(want))
		}
	}
}
