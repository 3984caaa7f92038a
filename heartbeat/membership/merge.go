package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// mergeWindow is the period during which two overlays merge. During a merge, a node can become the
// root of a key before it has received that key's pointers. So no node may report an object as
// absent until the window ends (docs/protocol/membership.md §5.10).
type mergeWindow struct {
	until  mono.Time
	budget time.Duration // how much longer peers may keep the window open in this period
	since  mono.Time     // start of the current budget period
}

const (
	// Peers may keep this node in a merge window for at most mergeBudget in each mergeBudgetPeriod.
	// That is enough for a real merge, and limits the harm from a malicious peer.
	mergeBudget       = 2 * time.Minute
	mergeBudgetPeriod = 10 * time.Minute
)

func (d *mergeWindow) isOpen(now mono.Time) bool { return now < d.until }

// grant decides whether a peer may keep the merge window open for the duration claimed, counted
// from now. If the budget covers the extension, grant deducts it and returns claimed. Otherwise it
// returns 0.
func (d *mergeWindow) grant(now mono.Time, claimed time.Duration) time.Duration {
	if d.since == 0 || now.Sub(d.since) > mergeBudgetPeriod {
		d.since, d.budget = now, mergeBudget
	}
	more := max(now.Add(claimed).Sub(max(d.until, now)), 0)
	if more > d.budget {
		return 0
	}
	d.budget -= more
	return claimed
}

// beginMerge starts merging with a newly discovered overlay, some of whose nodes are given in
// records. It opens the merge window, notifies all neighbors, and probes the recently lost
// neighbors again. As always, a node enters the tables only after it has responded to a probe.
func (p *partitionHealer) beginMerge(e env.Env, records []*wire.SignedRecord) {
	p.openMergeWindow(e, mergeWindowLength)
	for _, record := range records {
		if node, err := record.Node(); err == nil {
			p.known.clearGone(node.ID(), e.Now())
		}
	}
	p.announceMerge(e, p.neighbors.all())
}

// openMergeWindow opens or extends the merge window to last at least span from now. Nodes that were
// found dead may have been on the other side of the partition, so they may be probed again.
func (p *partitionHealer) openMergeWindow(e env.Env, span time.Duration) {
	p.merge.until = max(p.merge.until, e.Now().Add(span))
	e.Post(&env.Strangers{Until: p.merge.until})
	p.known.clearAllGone(e.Now())
	for i := range p.lost {
		p.restoreRecord(e, &p.lost[i])
		p.known.clearGone(p.lost[i].id, e.Now())
		p.candidates.consider(e, p.lost[i].id)
	}
	// Table exchanges are more frequent during a merge, so that the two overlays learn of each other's
	// nodes quickly. Reschedule them at that rate.
	p.scheduleExchanges(e)
}

// announceMerge sends the given peers a Strangers message, which reports that another overlay was
// found and carries the time left in the merge window.
func (p *partitionHealer) announceMerge(e env.Env, peers []idspace.ID) {
	left := p.merge.until.Sub(e.Now())
	for _, id := range peers {
		e.Send(id, &wire.Strangers{LeftMs: uint32(left / time.Millisecond)})
	}
}

// onStrangers handles a Strangers message, a neighbor's notice that another overlay was found. This
// node opens its merge window, during which it reports no object as absent, and schedules an early
// self-probe. It also forwards the notice to its other neighbors, so that all nodes of both
// overlays open their windows before any root changes.
func (p *partitionHealer) onStrangers(e env.Env, from idspace.ID, s *wire.Strangers) {
	left := min(time.Duration(s.LeftMs)*time.Millisecond, mergeWindowLength)
	isMember := p.isActive() || (p.isJoining() && !p.tables.Client)
	if !isMember || e.Now().Add(left).Sub(max(p.merge.until, e.Now())) < mergeWindowLength/2 {
		return // this node is not a member, or the notice barely extends the window
	}
	left = p.merge.grant(e.Now(), left)
	if left == 0 {
		e.Emit(&env.Dropped{Why: "strangers too often", Peer: from})
		return
	}
	p.openMergeWindow(e, left)
	p.announceMerge(e, deleteID(p.neighbors.all(), from))
	if e.Now().Sub(p.sent) > mergeWindowLength {
		p.probeIn(e, mergeWindowLength/5)
	}
}
