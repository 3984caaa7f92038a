package placement

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Config holds the local node's identity and the Placer's settings.
type Config struct {
	Space   idspace.Space      // required
	Self    idspace.ID         // required
	Network string             // required; records of other networks are rejected
	Record  *wire.SignedRecord // this node's record; replaced by env.SelfChanged
	// Lease is the hash chain from which this node reveals lease tokens to prove that it is alive.
	// Record contains the chain's anchor, and env.SelfChanged replaces both. If Lease is nil, other
	// nodes reject this node's pointers.
	Lease *lease.Chain

	// Window is the maximum number of unconfirmed pointers per neighbor. The default is 256.
	Window int
	// ManyServers is the number of servers that the local store must know before this node may issue
	// its lease tokens less often (see chooseRate). The default is 32.
	ManyServers int
	// Trusting assumes that no member replays withdrawn objects, so runs need no tombstones for that.
	Trusting bool

	NoRelays bool // for experiments: advertise no relay neighbors
	NoCopies bool // for experiments: store no copies at successors or backups
}

func (c Config) withDefaults() Config {
	c.Window, c.ManyServers = cmp.Or(c.Window, 256), cmp.Or(c.ManyServers, 32)
	return c
}

// SuccessorCopies is the number of successors to which a root copies a pointer.
const SuccessorCopies = 2

const (
	backupCopies = 1             // number of backup first hops that get a server's pointer
	maxRecordTTL = 2 * time.Hour // cap on the lifetime of a pointer record

	// probeIdleTimeout applies to a server that lookups are returning. If its first hop has heard
	// nothing from it for this long, the first hop sends it a liveness probe.
	probeIdleTimeout = 6 * time.Second
	// removalDelay is how long a pointer stays at a neighbor where it no longer belongs. It equals the
	// deadline of a routed request, so that requests in flight still find the pointer.
	removalDelay = 10 * time.Second
	// sweepDelay is the delay between a routing table change and the sweep that moves pointers to
	// their new next hops.
	sweepDelay = 20 * time.Millisecond
	// coalesceDelay is how long non-urgent updates are held back so that they share a message.
	coalesceDelay = time.Second
	// confirmTimeout is the initial timeout for a neighbor to confirm a deposit.
	confirmTimeout = 1500 * time.Millisecond
	// maxConfirmAttempts is how many times a neighbor is asked to confirm one deposit. If it never
	// replies, the next periodic digest detects any lost pointers.
	maxConfirmAttempts = 4
	// handOverTimeout limits the time spent handing pointers over to a joining node or, on leaving, to
	// successors. The join multicast waits for the hand-over, so this is 2 s shorter than the
	// multicast's lifetime.
	handOverTimeout = 8 * time.Second
	// copyTimeout limits how long a withdrawal waits for confirmation from the holders of off-path
	// copies. It is scaled up when the local node is slow (links.Table.Stretched).
	copyTimeout = 300 * time.Millisecond
	// ackTimeout is how long this node waits to hear that its own pointers have reached their roots
	// before it resends them.
	ackTimeout = 4 * time.Second
	// sweepChunkSize is the number of pointers that one step of a sweep, hand-over or expiry visits.
	sweepChunkSize = 256
)
