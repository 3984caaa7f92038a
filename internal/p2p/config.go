package p2p

import (
	"context"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/defaults"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	creditBytes       = 1 << 20 // like Config.Credit, but in bytes
	queueBytes        = 2 << 20 // like Config.QueueFrames, but in bytes
	maxDirectStreams  = 256     // direct streams that are served concurrently
	verifiedCacheSize = 16_384  // in records
)

// Config configures a Node. Network is required; all other zero fields select their defaults.
type Config struct {
	// Network is the overlay's name: 1 to wire.MaxNetwork bytes without a slash. It is part of the
	// protocol ID and of every record, so that two overlays cannot merge by accident.
	Network string
	// Node configures the protocol core. New sets its fields Self, Network, Record, Lease, Generation,
	// Forward and Group.
	Node node.Config
	// Allow reports whether this node may communicate with a peer. Streams from other peers are reset,
	// and none are opened to them. Allow is called for every stream, from any goroutine, and must not
	// block. If nil, all peers are allowed.
	Allow func(peer.ID) bool
	// Admission restricts the node to peers with a certificate from an operator. If nil, no
	// certificates are required.
	Admission *records.Admission
	// Secret restricts the node to peers that share a secret with it. If nil, none is required.
	Secret *records.SecretConfig
	// Roster further restricts the node to the hosts that the overlay's signer admits. New starts it.
	// It is nil in an open overlay.
	Roster *rostersync.Keeper
	// BulkConns makes OpenStreamTo prefer a TCP connection of its own; see package bulk.
	BulkConns bool
	// RoutedOnly disables message streams, whose messages cause no events.
	RoutedOnly bool
	// NAT configures NAT traversal.
	NAT nat.Config
	// Tamper, if not nil, alters the messages that the node receives and sends. Tests use it to
	// simulate malicious nodes.
	Tamper Tamper
	// Mode selects whether the node is a member or a client. The default is recovery.Auto.
	Mode recovery.Mode
	// Guests advertises in the node's record that the node also publishes for guests: delegated
	// providers that are not overlay nodes themselves.
	Guests bool
	// Zone is a label for the node's location, such as a/b/c. It is part of the node's record.
	Zone string
	// WeightOffset is the initial value of that field of the node's record.
	WeightOffset int32
	// Generation must increase with every start under the same key, because records of a higher
	// generation supersede older ones. If zero, it is the start time in Unix seconds, or one more than
	// the last generation known to Store or to this process if that is higher.
	Generation uint64
	// Seeds looks up bootstrap peers. It is called at every Join, about every ten minutes, and when
	// the node has lost all its neighbors. If nil, only the seeds passed to Join are used.
	Seeds bootstrap.Source
	// Founding is recovery.Config.Founding.
	Founding recovery.Founding
	// Store persists the node's generation and some of its neighbors across restarts. The caller must
	// close it after closing the node. If nil, nothing is persisted.
	Store datastore.Datastore
	// Seed seeds the state machine's random number generator, for tests. If zero, a random seed is
	// used.
	Seed uint64
	// Observe is called on the event loop for every event. It must not block or call the node.
	Observe func(env.Event)
	// MayPublish is called on the event loop before a request to publish reaches the state machine. If
	// it returns false, the request ends with env.Draining. If nil, all requests are allowed.
	MayPublish func(app string) bool

	// Timeout bounds a request whose context has no deadline. If zero, it is 30 s.
	Timeout time.Duration
	// DialTimeout bounds opening one link. If zero, it is 5 s.
	DialTimeout time.Duration
	// Dials is the maximum number of concurrent dials. If zero, it is 64.
	Dials int
	// IdleGrace is how long a link that neither end uses stays open. If zero, it is 30 s.
	IdleGrace time.Duration

	// Mailbox is the maximum number of frames, from all peers together, that are queued for the event
	// loop. When it is reached, each peer may still queue one frame. If zero, it is 1024.
	Mailbox int
	// Credit is the maximum number of frames from one peer that are queued for the event loop. At the
	// limit, reading from the peer pauses. It should be well below Mailbox. If zero, it is 128.
	Credit int
	// FrameRate limits the frames read from one peer per second, and is also the burst size. Excess
	// frames are delayed. If zero, it is 100 000.
	FrameRate int
	// CheckRate limits the signatures verified for one peer per second, and is also the burst size.
	// Above the limit, reading from the peer pauses. If zero, it is 5000.
	CheckRate int
	// Backoff is how long a peer is banned after a protocol violation. If zero, it is 10 s.
	Backoff time.Duration
	// QueueFrames is the capacity of the send queue to one peer, in frames. Table maintenance messages
	// are dropped once the queue is half full. If zero, it is 1024.
	QueueFrames int

	// Handlers is the maximum number of routed messages handled concurrently. A quarter as many may
	// come from message streams in addition. If zero, it is 1024.
	Handlers int
	// Book is the capacity of the address book, in nodes. If zero, it is 16 384.
	Book int
}

// withDefaults returns c with the defaults in place of zero fields.
func (c Config) withDefaults() Config {
	defaults.Fill(c.settings())
	return c
}

func (c *Config) settings() []defaults.Setting {
	return []defaults.Setting{
		defaults.Of("Timeout", &c.Timeout, 30*time.Second),
		defaults.Of("DialTimeout", &c.DialTimeout, dial.Timeout),
		defaults.Of("Dials", &c.Dials, dial.MaxInFlight),
		defaults.Of("IdleGrace", &c.IdleGrace, 30*time.Second),
		defaults.Of("Mailbox", &c.Mailbox, 1024),
		defaults.Of("Credit", &c.Credit, 128),
		defaults.Of("FrameRate", &c.FrameRate, 100_000),
		defaults.Of("CheckRate", &c.CheckRate, 5000),
		defaults.Of("Backoff", &c.Backoff, 10*time.Second),
		defaults.Of("QueueFrames", &c.QueueFrames, 1024),
		defaults.Of("Handlers", &c.Handlers, 1024),
		defaults.Of("Book", &c.Book, 16_384),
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
	if c.Mode > recovery.AlwaysClient {
		return fmt.Errorf("p2p: Mode is %d, want Auto, Server or Client", c.Mode)
	}
	c = c.withDefaults()
	if err := defaults.Check("p2p", c.settings()); err != nil {
		return err
	}
	if c.Credit > c.Mailbox {
		return fmt.Errorf("p2p: Credit is %d, must not be more than Mailbox, %d", c.Credit, c.Mailbox)
	}
	return nil
}

// withTimeout applies Config.Timeout to ctx, unless ctx already has a deadline.
func (c *Config) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, c.Timeout)
}
