package share

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

func TestSilentSourceIsAskedLast(t *testing.T) {
	servers := []tapestry.Replica{{Peer: peer.AddrInfo{ID: "near"}}, {Peer: peer.AddrInfo{ID: "far"}}}
	for _, c := range []struct {
		response string
		took     time.Duration
		first    peer.ID
	}{
		{"", 0, "near"},
		{"", exchangeSilence - 1, "near"},
		{"", exchangeSilence, "far"},
		{"\x02", time.Minute, "far"}, // a keepalive
		{"data", time.Minute, "near"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var history transfer.History
			r := newResponses(t.Context(), &history, "near")
			r.stream = strings.NewReader(c.response)
			io.ReadAll(r)
			time.Sleep(c.took)
			r.Close()
			if got := healthyFirst(&history, servers); len(got) != 2 || got[0].ID != c.first {
				t.Errorf("%q in %v: got %v, want %v first", c.response, c.took, got, c.first)
			}
		})
	}
}
