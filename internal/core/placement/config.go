package placement

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Config says who this node is and how it keeps pointers.
type Config struct {
	Space   idspace.Space      // required
	Self    idspace.ID         // required
	Network string             // required: records of other networks are refused
	Record  *wire.SignedRecord // this node's own; env.SelfChanged replaces it
	// Lease makes the tokens of this node; Record names its anchor. env.SelfChanged replaces it,
	// too. Nil: nobody believes what this node publishes.
	Lease *lease.Chain

	Window      int // pointers on their way to one neighbor; default 256
	ManyServers int // servers with pointers here before this node reveals few tokens; default 32

	NoDoors  bool // name no neighbors by which this node is reached, to see what that is worth
	NoCopies bool // store no copies at heirs and backups, to see what these cost
}

func (c Config) withDefaults() Config {
	c.Window, c.ManyServers = cmp.Or(c.Window, 256), cmp.Or(c.ManyServers, 32)
	return c
}

const (
	heirCopies   = 2             // of a pointer, which its root keeps at its heirs
	backupCopies = 1             // at backups of each first hop
	maxLife      = 2 * time.Hour // longest life granted to a record

	// probeAfter is how long a server that is looked for may be silent until a first hop asks it
	// whether it lives.
	probeAfter = 6 * time.Second
	// linger is how long a pointer stays at a neighbor where it is not needed any more: the deadline
	// of a request.
	linger     = 10 * time.Second
	sweepDelay = 20 * time.Millisecond   // from a change of the tables to the sweep that follows
	gather     = time.Second             // how long news wait for more that go with them
	retry      = 1500 * time.Millisecond // wait for the answer to a deposit
	// maxTries is how often a neighbor is asked to confirm a deposit. After that the digest of the
	// next period has to do.
	maxTries = 4
	// giveUp is the longest that a hand-over takes, which leaves 2 s of a multicast's life.
	giveUp = 8 * time.Second
	// copyTimeout is the longest that a withdrawal waits for copies beside the paths. A node that is
	// slow itself waits longer.
	copyTimeout = 300 * time.Millisecond
	// ackTimeout is how long this node waits for the acknowledgement of pointers of its own before it
	// sends them again.
	ackTimeout = 4 * time.Second
	swept      = 256 // pointers looked at in one step
)
