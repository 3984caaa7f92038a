package bootstrap

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// maxEndpoints is the number of a node's endpoints that one search tries.
const maxEndpoints = 3

// Find makes one attempt to reach a lost node, when the dial scheduler calls for it. It has the
// state machine probe that node, or another member that has taken its place.
//
// It begins with handshakes that leave no connection. Those reveal which node runs at an address,
// and libp2p does not take their failures for a black hole.
func (b *Bootstrapper) Find(d *dial.Dial) dial.Result {
	id := d.To
	neighbors, joined := b.node.Neighbors()
	if !joined && b.seeds.joinDiscovery() == nil {
		return dial.Canceled
	}
	if !b.node.Ping(id) && !b.findAtEndpoints(id, d.Timeout, neighbors) {
		return dial.TimedOut
	}
	b.node.Probe(id)
	b.noteResponse(id)
	return dial.Connected
}

// findAtEndpoints reports whether it has reconnected to a node.
func (b *Bootstrapper) findAtEndpoints(id idspace.ID, timeout time.Duration, neighbors []idspace.ID) bool {
	ctx, cancel := context.WithTimeout(b.jobs.Context(), timeout)
	defer cancel()
	var found atomic.Bool
	var handshakes sync.WaitGroup
	for _, h := range b.whereToLook(id) {
		handshakes.Go(func() {
			switch p, err := b.node.PeerAt(ctx, h.addrs); {
			case err != nil || p == b.cfg.Self:
			case records.IDOf(p) != h.id:
				b.replaced(h, p, neighbors)
				b.noteResponse(h.id)
			case h.id == id:
				found.Store(true)
				cancel()
			}
		})
	}
	handshakes.Wait()
	return found.Load() && b.node.Reconnect(b.jobs.Context(), id)
}

// whereToLook returns the first endpoints of a node, a random one of the others, and a random one
// that some member has vacated.
func (b *Bootstrapper) whereToLook(id idspace.ID) (hosts []formerHost) {
	for _, at := range endpoints(b.node.AddrsOf(id)) {
		hosts = append(hosts, formerHost{id, at})
	}
	if len(hosts) > maxEndpoints {
		others := hosts[maxEndpoints-1:]
		hosts = append(hosts[:maxEndpoints-1], others[rand.IntN(len(others))])
	}
	if vacated := b.vacated(); len(vacated) > 0 {
		hosts = append(hosts, vacated[rand.IntN(len(vacated))])
	}
	return hosts
}

// endpoints groups QUIC and TCP addresses by host and port. The other direct addresses follow.
func endpoints(all []multiaddr.Multiaddr) (groups [][]multiaddr.Multiaddr) {
	for _, name := range addrs.ShortForms(all) {
		group := slices.DeleteFunc(slices.Clone(all), func(a multiaddr.Multiaddr) bool { return addrs.Short(a) != name })
		groups = append(groups, multiaddr.Unique(group))
	}
	grouped := slices.Concat(groups...)
	others := slices.DeleteFunc(slices.Clone(all), func(a multiaddr.Multiaddr) bool { return addrs.IsRelayed(a) || multiaddr.Contains(grouped, a) })
	return slices.AppendSeq(groups, slices.Chunk(others, 1))
}

// noteResponse wakes watchSeeds if id is a seed.
func (b *Bootstrapper) noteResponse(id idspace.ID) {
	if _, _, isSeed := b.seeds.get(id); isSeed {
		b.lost.seedFound.Notify()
	}
}
