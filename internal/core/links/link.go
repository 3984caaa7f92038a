// Package links keeps a Link for every neighbor: what either side uses it for, how long answers
// take, and whether the neighbor is suspected. A Table bounds how many links a node has.
//
// The uses of a link have a rank: spare < sole < starved < leaf
// (docs/adr/0006-links-have-uses.md). A link's Worth is the higher use of its two Sides. When the
// table is full, a link of lower worth gives way to a new one of higher worth; among equals no
// link gives way. The backpointers of JSAC §III-B are the links that the neighbor uses. They are
// soft state: beacons renew them, and they expire without.
//
// A timeout follows the measured round trips as in TCP: the smoothed round trip plus four times
// its variation plus slack, doubled with each loss until the next sample. Before the first sample
// it is estimated from network coordinates (coordinate.go), which tell how far two nodes are apart
// that have never met. deaths.go remembers which neighbors died lately, uplink.go how long this
// node's own messages wait before they leave.
//
// Invariants: Count() <= Cap; every link has a use on at least one side, or this node has asked
// for one; links are visited in order of ID.
//
// Layer 2: imports idspace, mono and wire. Package heartbeat alone writes; all machines may read.
package links

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Link is what this node knows of the link to one neighbor.
type Link struct {
	ID         idspace.ID
	Mine       wire.Use      // what this node uses the link for
	Asked      wire.Use      // what this node has asked to use it for, until that is decided
	Theirs     wire.Use      // what the neighbor uses it for: if not none, it is a backpointer
	Coord      wire.Coord    // the neighbor's network coordinate, if it has sent one
	Protect    bool          // the host must not close the connection
	backoff    uint8         // how often the timeout was doubled since the last sample
	Client     bool          // it is a client of this node: Theirs is spare, and Mine none
	Suspect    bool          // it missed an acknowledgement and has not answered since
	Until      mono.Time     // when Theirs expires unless renewed
	Life       time.Duration // how long the neighbor wants Theirs kept after its last message
	Heard      mono.Time     // when the last message came from it
	Generation uint64        // of its record, while this node uses it
	deathsTold uint64        // how many deaths this node had found when it last sent hints

	timing
}

// maxBackoff bounds how often a timeout doubles.
const maxBackoff = 8

// Key is the neighbor's identifier.
func (l *Link) Key() *idspace.ID { return &l.ID }

// RTT returns the smoothed round-trip time, if it has been measured.
func (l *Link) RTT() (time.Duration, bool) { return l.srtt, l.srtt > 0 }

// Worth is the higher of the uses that both sides have or ask for. If only the neighbor uses the
// link for its leaf set, that counts as a sole node: nearer nodes have come in between, and the
// neighbor has not said so yet.
func (l *Link) Worth() wire.Use {
	mine, theirs := max(l.Mine, l.Asked), l.Theirs
	if theirs == wire.Use_USE_LEAF && mine != wire.Use_USE_LEAF {
		theirs = wire.Use_USE_SOLE
	}
	return max(mine, theirs)
}

// onlyTheirs reports whether this node has no use for the link.
func (l *Link) onlyTheirs() bool { return max(l.Mine, l.Asked) == wire.Use_USE_NONE }

// Side is one end of a link.
type Side uint8

// The ends of a link: this node's, and the neighbor's.
const (
	Ours Side = iota
	Theirs
)

// Mutual is the higher of the uses that both sides have been granted.
func (l *Link) Mutual() wire.Use { return max(l.Mine, l.Theirs) }

// timing estimates the round trip of a link (Jacobson's estimator).
type timing struct {
	srtt   time.Duration // smoothed round-trip time, 0 before the first sample
	rttvar time.Duration // smoothed variation
	least  time.Duration // the shortest round-trip time; it follows longer ones slowly
}

func (l *Link) sample(rtt time.Duration) {
	l.backoff = 0
	l.timing.sample(max(rtt, time.Microsecond))
}

// leastDrift is the share of the difference, 1/64, by which the shortest round trip follows a
// longer one: a route may have become longer for good.
const leastDrift = 64

func (t *timing) sample(rtt time.Duration) {
	if t.least == 0 || rtt < t.least {
		t.least = rtt
	} else {
		t.least += (rtt - t.least) / leastDrift
	}
	if t.srtt == 0 {
		t.srtt, t.rttvar = rtt, rtt*3/4
		return
	}
	t.rttvar += (max(t.srtt-rtt, rtt-t.srtt) - t.rttvar) / 4
	t.srtt += (rtt - t.srtt) / 8
}

// timeout is how long to wait for an answer, once one has been measured.
func (t *timing) timeout(cfg *Config) time.Duration {
	return min(max(t.srtt+4*t.rttvar+cfg.Slack, cfg.MinTimeout), cfg.MaxTimeout)
}
