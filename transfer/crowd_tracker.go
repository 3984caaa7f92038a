package transfer

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// maxMembers is the length limit of a chain. Further downloads use servers.
	maxMembers = 1024
	// maxReporters is the number of members that keep a stream open, and maxReportersPerPeer that
	// of one peer. This leaves a node streams for data. Further members get only their first plan.
	maxReporters        = 128
	maxReportersPerPeer = 8
)

// A tracker arranges the downloaders of a server in chains, one for each crowd.
type tracker struct {
	mu        sync.Mutex
	chains    map[tapestry.GUID]*chain
	reporters []peer.ID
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
		var only plan
		m, only = t.join(g, from, r, here)
		if m == nil {
			only.Final = true
			if json.NewEncoder(deadlineWriter{conn}).Encode(only) == nil {
				conn.SetReadDeadline(time.Now().Add(stallTimeout))
				io.CopyN(io.Discard, conn, maxReport) // The member closes the stream once it has the plan.
			}
			return
		}
		plans := m.plans
		writer.Go(func() {
			defer cancel()
			writeLines(ctx, json.NewEncoder(deadlineWriter{conn}), plans)
		})
	}
	if m != nil {
		t.update(g, func(c *chain) {
			i := slices.Index(t.reporters, from)
			t.reporters = slices.Delete(t.reporters, i, i+1)
			c.leave(m, time.Now())
		})
	}
}

// join adds a member. If that is not to report, it returns nil and the only plan.
func (t *tracker) join(g tapestry.GUID, from peer.ID, r report, here func() place) (*member, plan) {
	if r.Peer == nil || r.Peer.ID != from || len(r.Peer.Addrs) > maxAddrs || r.Place == nil || len(r.Place.Landmarks) > maxLandmarks {
		return nil, plan{}
	}
	for landmark, rtt := range r.Place.Landmarks { // unordered: the entries are independent
		r.Place.Landmarks[landmark] = min(max(rtt, 0), maxDistance)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	own := slices.DeleteFunc(slices.Clone(t.reporters), func(p peer.ID) bool { return p != from })
	full := len(t.reporters) >= maxReporters || len(own) >= maxReportersPerPeer
	if full && t.chains[g] == nil {
		return nil, plan{}
	}
	if t.chains == nil {
		t.chains = map[tapestry.GUID]*chain{}
	}
	if t.chains[g] == nil {
		t.chains[g] = &chain{origin: here()}
	}
	if full {
		r.Local = 0 // A member that will not report must not advance.
	}
	m := t.chains[g].join(r, time.Now())
	switch {
	case m == nil:
		return nil, plan{}
	case full:
		t.chains[g].detach(m, time.Now())
		return nil, *m.sent
	}
	t.reporters = append(t.reporters, from)
	return m, plan{}
}

// update calls f with the chain of a crowd, and deletes the chain if all members have left.
func (t *tracker) update(g tapestry.GUID, f func(*chain)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f(t.chains[g])
	if t.chains[g].ended() {
		delete(t.chains, g)
	}
}
