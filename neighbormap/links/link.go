// Package links holds the per-neighbor link state: what each side uses the link for, its round-trip
// time (RTT), and whether the neighbor is suspected. A Table holds a node's links and limits their
// number.
//
// Link uses are ordered: spare < sole < starved < leaf (docs/design/membership.md#the-link-limit).
// A link's Worth is the higher of its two sides' uses. When the table is full, a new link evicts
// one of strictly lower worth. A link that the neighbor uses is a backpointer (JSAC §III-B).
// Backpointers are soft state: they expire unless beacons renew them.
//
// Each node's distance (distance.go) is the one answer to how far it is. Only timeouts use other
// estimates of the RTT.
//
// Timeouts are computed as in TCP: the smoothed RTT plus four times its variation plus some slack,
// doubled after each loss until the next sample. Before the first sample, the RTT is estimated from
// network coordinates (coordinate.go). deaths.go records recent neighbor failures, and uplink.go
// estimates the queueing delay on this node's own uplink.
//
// Clients have a limit of their own, so they neither evict members nor are evicted by them.
//
// Invariants: Members() <= Cap; every link is used by at least one side, or this node has requested
// a use; links are iterated in ID order.
//
// Only package heartbeat writes the table; any state machine may read it.
package links

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Link is this node's state for the link to one neighbor.
type Link struct {
	ID             idspace.ID
	Mine           wire.Use      // this node's use of the link
	Asked          wire.Use      // use that this node has requested but not yet established
	Theirs         wire.Use      // the neighbor's use; if set, the link is a backpointer
	Coord          wire.Coord    // the neighbor's network coordinate, if it has sent one
	Protect        bool          // the host must not close the connection
	backoff        uint8         // timeout doublings since the last RTT sample
	Client         bool          // the neighbor is this node's client: Theirs is spare, Mine is none
	Suspect        bool          // the neighbor missed an acknowledgement and has not responded since
	Until          mono.Time     // expiry of the backpointer
	TTL            time.Duration // backpointer TTL that the neighbor requested
	Heard          mono.Time     // time of the last message from the neighbor
	Generation     uint64        // generation of the neighbor's record, while it is in the tables
	deathsReported uint64        // value of Table.deaths when hints were last sent to the neighbor

	distance distance
	timing
}

// maxBackoff limits how many times a timeout doubles.
const maxBackoff = 8

// Key returns the neighbor's ID, for idspace.Index.
func (l *Link) Key() *idspace.ID { return &l.ID }

// onlyClient reports whether the link counts against the limit on clients alone. A peer can claim
// to be a client on any link, so one that this node uses or has requested counts against Cap.
func (l *Link) onlyClient() bool {
	return l.Client && l.onlyTheirs()
}

// RTT returns the neighbor's distance, or false if it has not been measured.
func (l *Link) RTT() (time.Duration, bool) { return l.distance.rtt(), l.srtt > 0 }

// SiteRTT is the highest unloaded RTT between two nodes of one site, such as a data center.
const SiteRTT = 3 * time.Millisecond

// InSite reports whether the neighbor is in this node's site. Load does not change the result,
// so it decides where pointers are stored, but not which server is nearest.
func (l *Link) InSite() bool { return l.lowest > 0 && l.lowest <= SiteRTT }

// Worth returns how important the link is; when the table is full, the link of lowest worth is
// evicted. The worth is the highest use that either side has or has requested.
//
// If the neighbor has this node in its leaf set but not vice versa, the neighbor's use counts only
// as USE_SOLE. Leaf sets are symmetric, so that use is out of date: closer nodes have joined, and
// the neighbor has not reported the change yet.
func (l *Link) Worth() wire.Use {
	mine, theirs := max(l.Mine, l.Asked), l.Theirs
	if theirs == wire.Use_USE_LEAF && mine != wire.Use_USE_LEAF {
		theirs = wire.Use_USE_SOLE
	}
	return max(mine, theirs)
}

// onlyTheirs reports whether this node neither uses the link nor has requested to.
func (l *Link) onlyTheirs() bool { return max(l.Mine, l.Asked) == wire.Use_USE_NONE }

// Side identifies one end of a link.
type Side uint8

// Ours is this node's end of a link, and Theirs is the neighbor's.
const (
	Ours Side = iota
	Theirs
)

// Mutual returns the higher of this node's and the neighbor's use of the link. Despite the name,
// one side using the link is enough. Unlike Worth, Mutual ignores pending requests.
func (l *Link) Mutual() wire.Use { return max(l.Mine, l.Theirs) }

// Used reports whether either side uses the link. A pending request does not count.
func (l *Link) Used() bool { return l.Mutual() != wire.Use_USE_NONE }

// UsedByUs reports whether the neighbor is in this node's tables.
func (l *Link) UsedByUs() bool { return l.Mine != wire.Use_USE_NONE }

// UsedByPeer reports whether this node is in the neighbor's tables, so the link is a backpointer.
func (l *Link) UsedByPeer() bool { return l.Theirs != wire.Use_USE_NONE }

// timing estimates the RTT of a link with Jacobson's algorithm.
type timing struct {
	srtt   time.Duration // smoothed RTT; 0 before the first sample
	rttvar time.Duration // smoothed RTT variation
	minRTT time.Duration // the baseline of queueing delays, which drifts slowly upwards; see minRTTDrift
	lowest time.Duration // lowest sample ever, which no load can raise
}

// minRTTDrift lets a link's minimum RTT adapt to a permanently longer route. Each sample above the
// minimum raises the minimum by 1/minRTTDrift of the difference.
const minRTTDrift = 64

// minStartupDelay is the excess from which a new lowest sample restarts the estimate. The earlier
// samples have then met the queue of a join, and would delay failure detection for minutes.
const minStartupDelay = 200 * time.Millisecond

func (t *timing) sample(rtt time.Duration) {
	if rtt < t.lowest && t.srtt > 2*rtt+minStartupDelay {
		t.srtt = 0
	}
	if t.lowest == 0 || rtt < t.lowest {
		t.lowest = rtt
	}
	if t.minRTT == 0 || rtt < t.minRTT {
		t.minRTT = rtt
	} else {
		t.minRTT += (rtt - t.minRTT) / minRTTDrift
	}
	if t.srtt == 0 {
		t.srtt, t.rttvar = rtt, rtt*3/4
		return
	}
	t.rttvar += (max(t.srtt-rtt, rtt-t.srtt) - t.rttvar) / 4
	t.srtt += (rtt - t.srtt) / 8
}

// timeout returns the response timeout. It requires at least one RTT sample.
func (t *timing) timeout() time.Duration {
	return min(max(t.srtt+4*t.rttvar+Slack, MinTimeout), MaxTimeout)
}
