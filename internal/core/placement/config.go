package placement

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Config holds the local node's identity and the Placer's settings.
type Config struct {
	Space   idspace.Space      // required
	Self    idspace.ID         // required
	Network string             // required; records of other networks are rejected
	Record  *wire.SignedRecord // this node's record; replaced by env.SelfChanged
	// Lease is the hash chain of this node's lease tokens; Record contains its anchor. It is replaced
	// by env.SelfChanged. If Lease is nil, other nodes reject this node's pointers.
	Lease *lease.Chain

	// Window is the maximum number of unconfirmed pointers per neighbor. The default is 256.
	Window int
	// ManyServers is the number of servers in the local store at which this node may switch to the
	// slow token rate (see chooseRate). The default is 32.
	ManyServers int

	NoDoors  bool // advertise no relay neighbors; for measuring their benefit
	NoCopies bool // store no successor or backup copies; for measuring their cost
}

func (c Config) withDefaults() Config {
	c.Window, c.ManyServers = cmp.Or(c.Window, 256), cmp.Or(c.ManyServers, 32)
	return c
}

const (
	successorCopies = 2             // successors at which a root stores each pointer
	backupCopies    = 1             // backups of the first hop at which a server stores each pointer
	maxRecordTTL    = 2 * time.Hour // cap on the lifetime of a pointer record

	// probeIdleTimeout is how long a server that is in demand may be idle before its first hop sends
	// it a liveness probe.
	probeIdleTimeout = 6 * time.Second
	// removalDelay is how long a pointer stays at a neighbor where it no longer belongs. It equals the
	// deadline of a routed request, so that requests in flight still find the pointer.
	removalDelay = 10 * time.Second
	// sweepDelay is the delay between a routing table change and the resulting sweep.
	sweepDelay = 20 * time.Millisecond
	// coalesceDelay is how long non-urgent updates are held back so that they share a message.
	coalesceDelay = time.Second
	// confirmTimeout is the initial timeout for a neighbor to confirm a deposit.
	confirmTimeout = 1500 * time.Millisecond
	// maxConfirmAttempts limits the confirmation requests for one deposit. After that, the next
	// periodic digest detects any loss.
	maxConfirmAttempts = 4
	// handOverTimeout limits the duration of a hand-over. It is 2 s shorter than the lifetime of the
	// join multicast that waits for the hand-over.
	handOverTimeout = 8 * time.Second
	// copyTimeout limits how long a withdrawal waits for the holders of off-path copies. It is scaled
	// up when the local node is slow (links.Table.Stretched).
	copyTimeout = 300 * time.Millisecond
	// ackTimeout is how long this node waits for the acknowledgement of its own pointers before it
	// resends them.
	ackTimeout = 4 * time.Second
	// sweepChunkSize is the number of pointers that one step of a sweep, hand-over or expiry visits.
	sweepChunkSize = 256
)
