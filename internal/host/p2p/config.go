package p2p

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/setting"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/host/nat"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Config configures a node and what runs it. A field that is zero has its default; only Network
// has none.
type Config struct {
	// Network is the overlay's name: 1 to wire.MaxNetwork bytes without a slash. It is part of
	// the protocol's ID and of every record, so that two overlays never merge by accident.
	Network string
	// Node configures the machines. New sets Self, Network, Record, Lease, Generation, Forward
	// and Group.
	Node node.Config
	// Allow says with which hosts this node speaks. Streams of others are reset, and none are
	// opened to them. It is called for every stream, from any goroutine, and must not block. If
	// nil, all hosts are allowed.
	Allow func(peer.ID) bool
	// Admission makes the node speak only with peers that have a certificate of an operator. If
	// nil, nobody needs one.
	Admission *records.Admission
	// Tamper changes what the node hears and says, for tests with nodes that lie. Nil: nothing.
	Tamper Tamper
	// Mode says whether the node is a member or a client. If zero, it is Auto.
	Mode nat.Mode
	// Guests tells others, in the node's record, that it also publishes for providers that are
	// no nodes.
	Guests bool
	// Zone is a label for where the node runs, such as a/b/c. It is part of the node's record.
	Zone string
	// Generation must be higher at every start with the same key, because records of a higher
	// generation replace older ones. If zero, it is the Unix time of the start in seconds, or
	// one more than the highest generation that Store or this process remembers.
	Generation uint64
	// Seeds looks up nodes to join by: at every Join, every ten minutes, and when the node has
	// lost all its neighbors. If nil, only the nodes given to Join are asked.
	Seeds bootstrap.Source
	// Store keeps the node's generation and some of its neighbors over restarts. The caller
	// closes it, after the node. If nil, they are forgotten.
	Store datastore.Datastore
	// Seed fixes the random numbers of the machines, for tests. If zero, they differ in each
	// run.
	Seed uint64
	// Observe is called with every event, on the loop. It must not block or call the node.
	Observe func(env.Event)

	// Timeout bounds a request whose context has no deadline. If zero, it is 30 s.
	Timeout time.Duration
	// DialTimeout bounds opening one link. If zero, it is 5 s.
	DialTimeout time.Duration
	// Dials is how many links may dial at once. If zero, it is 64.
	Dials int
	// IdleGrace is how long a link that neither end uses stays open. If zero, it is 30 s.
	IdleGrace time.Duration

	// Mailbox is how many frames may wait for the loop, of all peers together. Beyond it each peer
	// may have one. If zero, it is 1024.
	Mailbox int
	// Credit is how many frames of one peer may wait for the loop. With more its stream is read
	// no further. It should be well below Mailbox. If zero, it is 128.
	Credit int
	// CreditBytes is the same limit in bytes. If zero, it is 1 MiB.
	CreditBytes int
	// FrameRate is how many frames of one peer are read per second, and how many at once after a
	// pause. Others wait. If zero, it is 100 000.
	FrameRate int
	// CheckRate is how many signatures of one peer are checked per second, and how many at once
	// after a pause. With more its stream is read no further until their time comes. If zero, it
	// is 5000.
	CheckRate int
	// Backoff is how long a peer that has broken the protocol is refused. If zero, it is 10 s.
	Backoff time.Duration
	// QueueFrames is how many frames may wait to be sent to one peer. From half of it on,
	// messages that only maintain tables are dropped. If zero, it is 1024.
	QueueFrames int
	// QueueBytes is the same limit in bytes. If zero, it is 2 MiB.
	QueueBytes int

	// Handlers is how many messages of applications are handled at once. If zero, it is 1024.
	Handlers int
	// Bodies is how many direct streams are served at once. If zero, it is 256.
	Bodies int
	// Verified is how many checked records are remembered, so that they are not checked again.
	// If zero, it is 16 384.
	Verified int
	// Book is how many nodes' addresses are remembered. If zero, it is 16 384.
	Book int
}

// withDefaults returns c with the defaults in place of zero fields.
func (c Config) withDefaults() Config {
	setting.Fill(c.settings())
	return c
}

func (c *Config) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("Timeout", &c.Timeout, 30*time.Second),
		setting.Of("DialTimeout", &c.DialTimeout, 5*time.Second),
		setting.Of("Dials", &c.Dials, 64),
		setting.Of("IdleGrace", &c.IdleGrace, 30*time.Second),
		setting.Of("Mailbox", &c.Mailbox, 1024),
		setting.Of("Credit", &c.Credit, 128),
		setting.Of("CreditBytes", &c.CreditBytes, 1<<20),
		setting.Of("FrameRate", &c.FrameRate, 100_000),
		setting.Of("CheckRate", &c.CheckRate, 5000),
		setting.Of("Backoff", &c.Backoff, 10*time.Second),
		setting.Of("QueueFrames", &c.QueueFrames, 1024),
		setting.Of("QueueBytes", &c.QueueBytes, 2<<20),
		setting.Of("Handlers", &c.Handlers, 1024),
		setting.Of("Bodies", &c.Bodies, 256),
		setting.Of("Verified", &c.Verified, 16_384),
		setting.Of("Book", &c.Book, 16_384),
	}
}

// Validate returns an error that names the first field with an invalid value.
func (c Config) Validate() error {
	if c.Network == "" || !utf8.ValidString(c.Network) || len(c.Network) > wire.MaxNetwork || strings.Contains(c.Network, "/") {
		return fmt.Errorf("p2p: Network is %q, want 1 to %d bytes without a slash", c.Network, wire.MaxNetwork)
	}
	if len(c.Zone) > wire.MaxZone || !utf8.ValidString(c.Zone) {
		return fmt.Errorf("p2p: Zone is %q, want UTF-8 of at most %d bytes", c.Zone, wire.MaxZone)
	}
	if c.Mode > nat.Client {
		return fmt.Errorf("p2p: Mode is %d, want Auto, Server or Client", c.Mode)
	}
	c = c.withDefaults()
	if err := setting.Check("p2p", c.settings()); err != nil {
		return err
	}
	if c.Credit > c.Mailbox {
		return fmt.Errorf("p2p: Credit is %d, must not be more than Mailbox, %d", c.Credit, c.Mailbox)
	}
	return nil
}
