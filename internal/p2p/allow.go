package p2p

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
)

// allowFilter combines the roster with Config.Allow or its latest replacement.
type allowFilter struct {
	roster  *rostersync.Keeper
	allowed atomic.Pointer[func(peer.ID) bool]
	expels  atomic.Bool // it is a replacement; Config.Allow leaves existing links open
}

func (f *allowFilter) set(allowed func(peer.ID) bool) { f.allowed.Store(&allowed) }

func (f *allowFilter) replace(allowed func(peer.ID) bool) {
	f.set(allowed)
	f.expels.Store(true)
}

func (f *allowFilter) isSet() bool { return *f.allowed.Load() != nil }

func (f *allowFilter) allows(p peer.ID) bool { return f.userAllows(p) && !f.bars(p) }

func (f *allowFilter) bars(p peer.ID) bool { return f.roster != nil && f.roster.Bars(records.IDOf(p)) }

// allowsDial also allows a peer that is merely unlisted, because it may have a newer roster.
func (f *allowFilter) allowsDial(p peer.ID) bool {
	return f.userAllows(p) && !f.roster.IsRemoved(records.IDOf(p))
}

func (f *allowFilter) userAllows(p peer.ID) bool {
	allowed := *f.allowed.Load()
	return allowed == nil || allowed(p)
}

// expelTimeout bounds how long SetAllow waits for stream resets, which can block if the peer has
// stopped reading.
const expelTimeout = time.Second

// SetAllow replaces Config.Allow, and disconnects the peers that are no longer admitted, whether
// because of allowed or because of their credentials.
func (n *Node) SetAllow(allowed func(peer.ID) bool) {
	n.gate.allow.replace(allowed)
	n.loop.inspect((*loop).recheckCredentials)
	n.StreamDialer.bulk.Retain(n.gate.allow.allows)
	ctx, cancel := context.WithTimeout(n.jobs.Context(), expelTimeout)
	defer cancel()
	n.gate.admitted.resets.Wait(ctx)
}
