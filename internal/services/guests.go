package services

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/guests"
	"golang.org/x/sync/errgroup"
)

// GuestsInterval is how often a node checks that all objects of its guests are published, which of
// their words have expired, and which guests are absent.
const GuestsInterval = time.Minute

const (
	// dialInterval is how often a node checks that its guests still answer. It checks a guest also
	// when it has announced something, and when the connection to it ends. The check costs nothing
	// while there is a connection, else a dial.
	dialInterval = 30 * time.Second
	// dialTimeout is how long a guest may take to answer a dial. One that was there before is dialed
	// once more after dialPause, before it counts as gone.
	dialTimeout = 10 * time.Second
	dialPause   = time.Second
	// dialsAtOnce is how many guests are dialed at once, and as many of those that have announced
	// something. Guests whose connection has ended do not count.
	dialsAtOnce = 32
)

// Guests publishes for providers that are no nodes.
type Guests struct {
	*Job
	Store *guests.Store
	host  host.Host
	node  GuestsNode

	back      signal        // a guest that was gone answers again
	announced chan struct{} // an element for each guest that is dialed because it has announced something
	dialing   sync.Map      // the peer IDs of guests that are dialed by dialNow
}

// GuestsNode is what Guests needs of its node.
type GuestsNode interface {
	// Network names the overlay, for the log.
	Network() string
	// PublishGuests publishes objects and peers of guests that are not published yet.
	PublishGuests(ctx context.Context, gs []idspace.ID, peers []peer.ID) error
	// WithdrawGuests withdraws objects and peers, except objects that somebody else still has here.
	WithdrawGuests(ctx context.Context, gs []idspace.ID, peers []peer.ID) error
}

// NewGuests returns the job of a node.
func NewGuests(r *Runner, h host.Host, n GuestsNode, s *guests.Store) *Guests {
	return &Guests{Job: r.NewJob(), Store: s, host: h, node: n, back: newSignal(), announced: make(chan struct{}, dialsAtOnce)}
}

// Serve has the job publish for the guests in the store, from the runner's start on.
func (g *Guests) Serve() {
	g.AtStart(g.publish)
	g.AtStart(g.dialAll)
}

// Check checks whether a guest that has announced something answers. If too many are being checked,
// it does nothing: all are checked regularly.
func (g *Guests) Check(p peer.ID) {
	select {
	case g.announced <- struct{}{}:
		g.Go(func(ctx context.Context) {
			g.dialNow(ctx, p)
			<-g.announced
		})
	default:
	}
}

// publish keeps the objects of the guests published, after a restart too, until their words expire
// or they are absent.
func (g *Guests) publish(ctx context.Context) {
	g.WaitReady()
	for ctx.Err() == nil {
		unused, left, err := g.Store.Expire(ctx, time.Now())
		err = errors.Join(err, g.node.WithdrawGuests(ctx, unused, left), g.node.PublishGuests(ctx, g.Store.GUIDs(), g.Store.Peers()))
		if err != nil && ctx.Err() == nil {
			logger.Warnw("not all that guests have is published", "network", g.node.Network(), "error", err)
		}
		select {
		case <-time.After(GuestsInterval):
		case <-g.back:
		case <-ctx.Done():
		}
	}
}

// dialAll finds guests that have gone without a word, so that the node no longer names them: their
// signatures last for a day.
func (g *Guests) dialAll(ctx context.Context) {
	ended := &network.NotifyBundle{DisconnectedF: func(_ network.Network, c network.Conn) {
		g.Go(func(ctx context.Context) { g.dialNow(ctx, c.RemotePeer()) })
	}}
	g.host.Network().Notify(ended)
	defer g.host.Network().StopNotify(ended)
	again := time.NewTicker(dialInterval)
	defer again.Stop()
	for ctx.Err() == nil {
		var dials errgroup.Group
		dials.SetLimit(dialsAtOnce)
		for _, guest := range g.Store.Latest() {
			dials.Go(func() error {
				g.dial(ctx, guest)
				return nil
			})
		}
		_ = dials.Wait() // none fails
		select {
		case <-again.C:
		case <-ctx.Done():
		}
	}
}

// dialNow dials p, if it is a guest, unless that is under way. It does not wait for the round of
// dialAll, which takes long if many guests are silent.
func (g *Guests) dialNow(ctx context.Context, p peer.ID) {
	guest := g.Store.OfPeer(p)
	if guest == nil {
		return
	}
	if _, underWay := g.dialing.LoadOrStore(p, true); underWay {
		return
	}
	defer g.dialing.Delete(p)
	g.dial(ctx, guest)
}

// dial records whether a guest answers.
func (g *Guests) dial(ctx context.Context, guest *guests.Word) {
	at := guest.Dialable(g.host.Addrs())
	reached, gone := g.Store.Reached(at.ID)
	if reached {
		g.allowDial(at.ID)
	}
	answers := g.connects(ctx, at)
	if !answers && reached && !gone && job.Sleep(ctx, dialPause) {
		g.allowDial(at.ID)
		answers = g.connects(ctx, at)
	}
	if ctx.Err() != nil || !answers && len(at.Addrs) == 0 { // it was not dialed
		return
	}
	changed, err := g.Store.Answers(ctx, guest, answers)
	if err != nil {
		logger.Warnw("cannot write down that a guest was reached", "error", err)
	}
	if changed && answers {
		g.back.raise()
	}
	if changed {
		logger.Infow("guest", "network", g.node.Network(), "peer", guest.Peer.ID, "answers", answers)
	}
}

// allowDial lets libp2p dial a guest at once. After failed dials it refuses to for up to five
// minutes, and a guest that is back would still count as gone.
func (g *Guests) allowDial(p peer.ID) {
	if s, ok := g.host.Network().(interface{ Backoff() *swarm.DialBackoff }); ok {
		s.Backoff().Clear(p)
	}
}

// connects reports whether there is a connection to a guest, or one can be opened, directly or by a
// relay.
func (g *Guests) connects(ctx context.Context, guest peer.AddrInfo) bool {
	if guest.ID == g.host.ID() {
		return true
	}
	ctx, cancel := context.WithTimeout(network.WithAllowLimitedConn(ctx, "is the guest there"), dialTimeout)
	defer cancel()
	return g.host.Connect(ctx, guest) == nil
}
