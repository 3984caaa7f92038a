package soak

import (
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

func TestVisitorsLeaveNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		first := f.hour()
		before := goroutines()
		f.hour()
		time.Sleep(4*time.Hour - time.Minute)
		first = slices.DeleteFunc(first, f.stillDials)
		if len(first) == 0 {
			t.Error("all visitors are still being dialed")
		}
		time.Sleep(2 * time.Minute) // Expired addresses are freed every six hours.
		f.checkDropped(first)
		if after := goroutines(); after > before {
			t.Errorf("%d goroutines after one hour, %d after six", before, after)
		}
	})
}

// goroutines returns the least of several counts, which omits those of periodic tasks.
func goroutines() int {
	var counts []int
	for range 5 {
		time.Sleep(time.Second) // bubble: the caller's
		synctest.Wait()
		counts = append(counts, runtime.NumGoroutine())
	}
	return slices.Min(counts)
}

// stillDials reports whether a resident has a valid address of p.
func (f *fleet) stillDials(p peer.ID) bool {
	return slices.ContainsFunc(f.residents, func(r *member) bool { return len(r.Host().Peerstore().Addrs(p)) > 0 })
}

// checkDropped checks that the residents' hosts hold nothing about peers that left hours ago.
// libp2p cleans up only after a disconnection, so anything that is added later stays forever.
func (f *fleet) checkDropped(peers []peer.ID) {
	for _, r := range f.residents {
		store, manager := r.Host().Peerstore(), r.Host().ConnManager()
		withKeys, withAddrs := store.PeersWithKeys(), store.PeersWithAddrs()
		for _, p := range peers {
			protocols, _ := store.GetProtocols(p)
			for what, held := range map[string]bool{
				"key":               slices.Contains(withKeys, p),
				"expired addresses": slices.Contains(withAddrs, p) && len(store.Addrs(p)) == 0,
				"protocols":         len(protocols) > 0,
				"latency":           store.LatencyEWMA(p) > 0,
				"tags":              manager.GetTagInfo(p) != nil,
				"protection":        manager.IsProtected(p, ""),
			} {
				if held {
					f.t.Errorf("host %d still has the %s of %s", r.index, what, p)
				}
			}
		}
	}
}
