package p2p

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// At any rate, a peer's claims have few effects, and one comes after the last claim.
func TestClaimsOfOnePeerAreBounded(t *testing.T) {
	for interval := time.Second; interval < proofTTL/6; interval += 2 * time.Second {
		synctest.Test(t, func(t *testing.T) {
			r := &rival{wake: job.NewSignal(), claims: map[peer.ID]*claims{}}
			for range proofTTL / interval {
				time.Sleep(interval)
				r.mu.Lock()
				r.raisesDue = 0
				r.claim("liar")
				r.mu.Unlock()
			}
			time.Sleep(raiseInterval + 2*interval)
			r.mu.Lock()
			defer r.mu.Unlock()
			if honored := r.claims["liar"].honored; honored > promptClaims+6 || r.raisesDue == 0 {
				t.Errorf("every %v: %d claims honored, %d raises after the last", interval, honored, r.raisesDue)
			}
		})
	}
}
