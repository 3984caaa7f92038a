package p2p

import (
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
)

// signed reports whether an update of this node's record succeeded, and logs err if it did not.
func signed(err error) bool {
	if err != nil {
		logger.Errorw("cannot sign this node's record", "error", err)
	}
	return err == nil
}

// ownRecord changes this node's record, and tells the core and the peers. It is safe for concurrent
// use, but not from the event loop.
type ownRecord struct {
	self      *records.Self
	saved     *records.Store
	traversal *nat.Traversal
	recovery  *rejoin.Driver
	mailbox   *mailbox.Mailbox[task]
	jobs      *job.Group

	addrsMu      sync.Mutex // serializes updateAddrs
	generationMu sync.Mutex // serializes restartAs and raiseGeneration
}

// announce passes the updated record to the state machine. chain is the new lease, or nil if the
// lease is unchanged.
func (o *ownRecord) announce(chain *lease.Chain) {
	o.mailbox.Put(localTask{&env.SelfChanged{Record: o.self.Signed(), Lease: chain}})
}

// nextGeneration returns a generation higher than above and than the current one. A failure to
// persist it is only logged.
func (o *ownRecord) nextGeneration(above uint64) uint64 {
	above = max(above, o.self.Stamp().Generation)
	generation, err := o.saved.NextGeneration(o.jobs.Context(), time.Now(), above)
	if err != nil {
		logger.Warnw("cannot save the generation", "error", err)
	}
	return max(generation, above+1)
}

// restartAs starts a new generation, so that peers discard their state about this node. It reopens
// all links, so that each peer receives the new record before any other message.
func (o *ownRecord) restartAs(role recovery.Role) {
	o.generationMu.Lock()
	defer o.generationMu.Unlock()
	o.traversal.SetRouters(nil)
	chain, err := o.self.Restart(o.nextGeneration(0), role == recovery.Client, role == recovery.Interim)
	if signed(err) {
		o.announce(chain)
		o.mailbox.Put(reopenTask{})
	}
}

// raiseGeneration starts a generation higher than above, and reports whether it could. The caller
// must announce it.
func (o *ownRecord) raiseGeneration(above uint64) bool {
	o.generationMu.Lock()
	defer o.generationMu.Unlock()
	return signed(o.self.SetGeneration(o.nextGeneration(above)))
}

func (o *ownRecord) endInterim() {
	if signed(o.self.EndInterim()) {
		o.announce(nil)
		o.mailbox.Put(renewTask{})
	}
}

// SetStoreApps puts the applications in which the node has stores into its record.
func (n *Node) SetStoreApps(apps []string) {
	if signed(n.selfRecord.SetStoreApps(apps)) {
		n.record.announce(nil)
	}
}

// SetWeightOffset puts a weight into the node's record.
func (n *Node) SetWeightOffset(offset int32) {
	if changed, err := n.selfRecord.SetWeightOffset(offset); changed && signed(err) {
		n.record.announce(nil)
	}
}

// Weight returns the weight in the node's record.
func (n *Node) Weight() int { return n.selfRecord.Weight() }

// setTrusts puts the keys whose roster the node enforces into the record.
func (o *ownRecord) setTrusts(prefixes []byte) {
	if changed, err := o.self.SetTrusts(prefixes); changed && signed(err) {
		o.announce(nil)
	}
}

// updateAddrs puts the current addresses into the record.
func (o *ownRecord) updateAddrs() {
	o.addrsMu.Lock()
	defer o.addrsMu.Unlock()
	former, _ := o.self.Signed().Node() // This node has encoded it.
	current := o.traversal.Addrs()
	if changed, err := o.self.SetAddrs(current); signed(err) && changed {
		o.announce(nil)
		o.recovery.AddrsChanged(records.AddrsOf(former), current)
	}
}

// reopenTask closes all links. The next message to each peer opens a new stream, which starts with
// this node's current record.
type reopenTask struct{}

func (reopenTask) run(l *loop) {
	for _, k := range l.links {
		l.remove(k)
	}
}

// renewTask sends the record to all peers at once, because only a hello carries it.
type renewTask struct{}

func (renewTask) run(l *loop) { l.renewLinks() }

// setRouters stores the routers of this client in its record, and makes them its relays.
func (l *loop) setRouters(ids []idspace.ID) {
	var relays []peer.ID
	for _, id := range ids {
		if p, ok := l.peer(id); ok {
			relays = append(relays, p)
		}
	}
	l.traversal.SetRouters(relays)
	if signed(l.selfRecord.SetRouters(ids)) {
		l.pending = append(l.pending, &env.SelfChanged{Record: l.selfRecord.Signed()})
	}
}
