package p2p

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestRelayRequestIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()
		f := &relayFinder{conns: &connector{host: nodehost.New(h, "test")}, serving: make(chan struct{}, 1)}
		for size, want := range map[int]string{
			0:                                       "no common neighbor",
			1:                                       "malformed",
			idspace.Size:                            "no common neighbor",
			maxRelayCandidates * idspace.Size:       "no common neighbor",
			(maxRelayCandidates + 1) * idspace.Size: "malformed",
		} {
			if _, err := f.serve(t.Context(), Inbound{Payload: make([]byte, size)}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%d bytes: %v, want %q", size, err, want)
			}
		}
		f.serving <- struct{}{}
		if _, err := f.serve(t.Context(), Inbound{}); err == nil || !strings.Contains(err.Error(), "too many") {
			t.Errorf("beside another request: %v", err)
		}
	})
}
