package p2p

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// faultDuplicateKey is counted when another node with the same key has displaced a link of this
// node.
const faultDuplicateKey = "another node has this one's key"

var duplicateKey = health.Condition{
	Kind: "duplicate_key", Severity: health.Error,
	Text: "another node runs with this node's key, and the two keep displacing each other",
	Fix:  "stop one of them, delete the key in its state directory, and start it again",
}

// isSupplanted reports whether err means that the peer reset a stream because it received a newer
// stream from the same peer ID.
func isSupplanted(err error) bool { return records.ResetCode(err) == network.StreamSupplanted }

const (
	// raiseInterval is the minimum time between two raises of the generation. Each republishes all
	// objects. It does not grow, because it also bounds the recovery after a clone has stopped.
	raiseInterval = 12 * time.Second
	// reopenTime is how long after a raise this node's own streams may supplant each other.
	reopenTime = 2 * time.Second
	// proofTTL is how long after a rival's record a supplanted link counts as its work.
	proofTTL = 10 * time.Minute
	// promptClaims is how many supplanted links per peer and proof cause raises without delay.
	promptClaims = 4
	// duplicateTTL is how long the condition outlasts its evidence: two of the rival's raises.
	duplicateTTL = 30 * time.Second
)

// rival is what this node knows about another run with its key: a clone, or an earlier run with a
// higher generation. Peers believe the newer record, so this node has to exceed the rival's.
// Raises are at least raiseInterval apart, and none happens without a record of the rival.
type rival struct {
	network string
	self    idspace.ID
	wake    job.Signal
	logged  sync.Once

	mu         sync.Mutex
	generation uint64 // the highest that the rival is known to have signed
	raisesDue  int
	provedAt   time.Time // when a record of the rival last hid this node's
	raisedAt   time.Time
	activeAt   time.Time             // when the rival last showed that it is running
	claims     map[peer.ID]*claims   // since provedAt
	displaced  map[peer.ID]time.Time // when each peer last supplanted a link for the rival
}

// claims tracks the links that one peer has supplanted.
type claims struct {
	honored int
	pending *time.Timer // may be nil
}

// claim schedules raises for a link that p has supplanted. p may be lying, so its later claims take
// effect only after a pause in them, which doubles each time. The last claim, after which the rival
// has stopped, is thus never lost. The caller must hold r.mu.
func (r *rival) claim(p peer.ID) {
	c := r.claims[p]
	if c == nil {
		c = new(claims)
		r.claims[p] = c
	}
	honor := func() {
		if r.raisesDue < 2 { // Otherwise the claim adds no raise.
			c.honored++
		}
		r.scheduleRaises()
	}
	if c.honored < promptClaims {
		honor()
		return
	}
	if c.pending != nil {
		c.pending.Stop()
	}
	c.pending = time.AfterFunc(raiseInterval<<(c.honored-promptClaims), func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		honor()
	})
}

// proved handles a verified record of the rival that hides this node's.
func (r *rival) proved(generation uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if generation > r.generation && time.Since(r.raisedAt) < proofTTL {
		r.markActive() // An earlier run would not respond to a raise.
	}
	r.generation, r.provedAt = max(r.generation, generation), time.Now()
	r.claims = map[peer.ID]*claims{}
	r.scheduleRaises()
}

// scheduleRaises schedules two raises, so that one comes after the rival has stopped. A rival that
// leaves withdraws this node's objects and links, even if its generation is lower.
func (r *rival) scheduleRaises() {
	r.raisesDue = 2
	r.wake.Notify()
}

// markActive begins or extends the condition. The caller must hold r.mu.
func (r *rival) markActive() {
	r.activeAt = time.Now()
	r.logged.Do(func() {
		logger.Errorw(duplicateKey.Text+": "+duplicateKey.Fix, "condition", duplicateKey.Kind, "network", r.network, "node", r.self)
	})
}

func (r *rival) conditions() []health.Condition {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.activeAt) >= duplicateTTL {
		return nil
	}
	return []health.Condition{duplicateKey}
}

// supplanted is called when the peer has supplanted link k although this node opened no newer
// stream. The peer may be lying, and a recent link may have been overtaken by an earlier stream of
// this node. So this node requests the peer's copy of its record as proof.
func (l *loop) supplanted(k *link) {
	request := &wire.RecordRequest{Refs: wire.AppendRef(nil, wire.RefTo(l.self, 0))}
	if l.core != nil {
		l.step(func() { l.Send(k.id, request) })
	}
	stable := k.opened != 0 && l.clock.now().Sub(k.opened) >= stableAfter
	if l.rival.supplanted(k.peer, l.failures[k.id].count, stable) {
		l.faults.report(faultDuplicateKey, k.id)
	}
}

// supplanted handles a link that p has supplanted, and reports whether the rival is the cause.
// failures is the number of recently lost links to p, and stable whether this one had lasted.
func (r *rival) supplanted(p peer.ID, failures int, stable bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	// A raise explains one lost link. After a second, the backoff has dropped the request, and only
	// another raise would contact the peer again.
	reopening := time.Since(r.raisedAt) <= reopenTime && failures <= 1
	proved := time.Since(r.provedAt) < proofTTL && !reopening
	if proved {
		r.noteDisplaced(p)
		r.claim(p)
	}
	if proved || stable {
		r.markActive()
	}
	return proved || stable
}

// noteDisplaced records that p has switched to the rival. The caller must hold r.mu.
func (r *rival) noteDisplaced(p peer.ID) {
	if r.displaced == nil {
		r.displaced = map[peer.ID]time.Time{}
	}
	r.displaced[p] = time.Now()
}

// displacedAt returns the peers that have recently switched to the rival.
func (r *rival) displacedAt() []peer.ID {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.displaced, func(_ peer.ID, at time.Time) bool { return time.Since(at) >= proofTTL })
	return slices.Collect(maps.Keys(r.displaced))
}

// run calls raise for each scheduled raise, until ctx is done. raise must call beginRaise.
func (r *rival) run(ctx context.Context, raise func()) {
	for {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return
		}
		raise()
		if !job.Sleep(ctx, raiseInterval+job.Jitter(raiseInterval/8)) {
			return
		}
	}
}

// beginRaise accounts for a raise, and returns the generation to exceed.
func (r *rival) beginRaise() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.raisedAt = time.Now()
	r.raisesDue--
	if r.raisesDue > 0 {
		r.wake.Notify()
	}
	return r.generation
}

// raiseGeneration starts a generation above the rival's. The state machine then republishes all
// objects, and the peers treat this node as restarted.
func (n *Node) raiseGeneration() {
	if !n.record.raiseGeneration(n.rival.beginRaise()) {
		return
	}
	logger.Infow("peers had a record from another run with this node's key: continuing with a higher generation", "network", n.cfg.Network)
	n.mailbox.Put(reopenTask{})
	members := slices.DeleteFunc(n.host.Peers(), func(p peer.ID) bool { return !n.gate.isMember(p) })
	n.loop.inspect(func(l *loop) {
		clear(l.failures) // The rival has broken these links.
		for _, p := range members {
			l.greet(p)
		}
	})
	n.record.announce(nil)
	// A peer that uses the rival's connection closes this node's as an unused duplicate. It has only
	// the rival's addresses, so this node has to dial.
	for _, p := range n.rival.displacedAt() {
		if id := records.IDOf(p); !slices.Contains(members, p) && !n.book.Record(id).NeedsRouters() {
			n.mailbox.Put(probeTask{id})
		}
	}
}
