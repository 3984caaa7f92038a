package transfer

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// maxMembers is the number of downloads that a tracker arranges. Further ones use servers.
const maxMembers = 4096

// A tracker arranges the downloaders of a server in chains, one for each crowd.
type tracker struct {
	mu      sync.Mutex
	chains  map[tapestry.GUID]*chain
	streams int
}

// serve handles the stream of a member of the crowd g.
func (t *tracker) serve(ctx context.Context, g tapestry.GUID, from peer.ID, conn Conn, here func() place) {
	var writer sync.WaitGroup
	defer writer.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	conn.SetReadDeadline(time.Now().Add(stallTimeout))
	var m *member
	for r := range readLines[report](conn, maxReport) {
		conn.SetReadDeadline(time.Now().Add(idleTimeout))
		if m != nil {
			t.update(g, func(c *chain) { c.report(m, r, time.Now()) })
			job.Sleep(ctx, tick/2) // This bounds the work for a member.
			continue
		}
		if m = t.join(g, from, r, here); m == nil {
			return
		}
		plans := m.plans
		writer.Go(func() {
			defer cancel()
			sendPlans(ctx, conn, plans)
		})
	}
	if m != nil {
		t.update(g, func(c *chain) {
			t.streams--
			c.leave(m, time.Now())
		})
	}
}

// join adds a member. It returns nil if the first report is invalid, or the tracker is full.
func (t *tracker) join(g tapestry.GUID, from peer.ID, r report, here func() place) *member {
	if r.Peer == nil || r.Peer.ID != from || len(r.Peer.Addrs) > maxAddrs || r.Place == nil || len(r.Place.Landmarks) > maxLandmarks {
		return nil
	}
	for landmark, rtt := range r.Place.Landmarks { // unordered: the entries are independent
		r.Place.Landmarks[landmark] = min(max(rtt, 0), maxDistance)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.streams >= maxMembers {
		return nil
	}
	if t.chains == nil {
		t.chains = map[tapestry.GUID]*chain{}
	}
	if t.chains[g] == nil {
		t.chains[g] = &chain{origin: here()}
	}
	m := t.chains[g].join(r, time.Now())
	if m != nil {
		t.streams++
	}
	return m
}

// update calls f with the chain of a crowd, and deletes the chain if all members have left.
func (t *tracker) update(g tapestry.GUID, f func(*chain)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f(t.chains[g])
	if len(t.chains[g].members) == 0 {
		delete(t.chains, g)
	}
}

func sendPlans(ctx context.Context, conn Conn, plans <-chan plan) {
	for out := json.NewEncoder(deadlineWriter{conn}); ; {
		select {
		case p := <-plans:
			if out.Encode(p) != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}
