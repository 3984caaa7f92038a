package tapestry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/feature/access"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/transports"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// Config selects the overlay that [Open] joins, and where the node keeps its state.
type Config struct {
	// Dir is the directory for the node's key, secret and datastore, which Open creates and locks. If
	// it is empty, the state is kept in memory, and the node has a new identity at each start.
	Dir string

	// Token is an invitation from [Node.Invite], [Node.NewInvitation] or "tapestry invite". With Dir,
	// only the first start needs one. Without Dir, each start is one use of the invitation.
	// A token for another overlay than the private one in Dir is an [ErrOption].
	Token string

	// Create starts a new private overlay, unless Token is set or Dir already belongs to one. The
	// node becomes its signer, which can remove hosts; see [Node.LockOverlay].
	Create bool

	// AllowOpen lets the node be part of an overlay that anyone can join. Without it, a node that has
	// no token, secret, [WithAllow] or operator of [WithAdmission] is an [ErrOption]. With any of
	// these, or with Create, it has no effect.
	AllowOpen bool

	// Listen holds the addresses to listen on, in the forms of [ListenOn]. The default is ":0". Port 0
	// selects a free port, which the node saves in Dir so that its invitations stay valid. Set a port
	// if a firewall must let it through.
	Listen []string
}

// ErrLocked means that another node is using the directory given to [Open].
var ErrLocked = state.ErrLocked

// Open starts a node on a libp2p host of its own, and returns when the node has joined the overlay
// of cfg.Token, of [WithSeeds] or of its previous run. If there is none and cfg.Create is false,
// the error is [ErrNoSeeds]. [WithSetup] registers handlers before the node joins.
//
// Open retries until ctx is done, or for [DefaultTimeout] if ctx has no deadline; ctx bounds only
// the call itself. It fails with [ErrNotAdmitted] if the overlay rejects the token. A restarted
// node without WithSeeds that reaches no peer continues alone after about five seconds, and merges
// with the others when they return.
//
// If cfg.Dir has saved secrets, [WithSecret] must include one of them, or the error is [ErrOption].
// Open implies [WithBulkConnections], unless the options include [WithAllow].
//
// [Node.Close] and [Node.Shutdown] also release the host, the datastore and the lock. If Open
// fails, it leaves nothing running, and can be called again with any Config. The exception is a
// ctx that ends while the datastore is loading: the load then continues in the background, and
// keeps the datastore, the ports and the lock until it has finished.
func Open(ctx context.Context, cfg Config, opts ...Option) (*Node, error) {
	n, err := open(ctx, cfg, opts)
	if err != nil {
		return nil, &OpError{Op: "open", Err: err}
	}
	return n, nil
}

func open(ctx context.Context, cfg Config, opts []Option) (_ *Node, err error) {
	s, err := collect(opts)
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}
	if s.hasToken {
		return nil, fmt.Errorf("%w: WithToken is for New: set Config.Token", ErrOption)
	}
	var abandoned bool // the load, which then closes everything
	closeOnFailure := func(c io.Closer) {
		if err != nil && !abandoned {
			err = errors.Join(err, c.Close())
		}
	}
	hasOperator := s.admission != nil && len(s.admission.Rules.Operators) > 0
	p, err := state.OpenProgramWithin(ctx, state.Request{
		Dir: cfg.Dir, Token: cfg.Token, Create: cfg.Create, NeedsNoSecret: cfg.AllowOpen || s.allow != nil || hasOperator,
		HasSeeds: len(s.seeds) > 0, Secret: s.secret, Network: s.network, DefaultNetwork: DefaultNetwork,
	})
	if err != nil {
		return nil, err
	}
	defer closeOnFailure(p)
	h, err := newHost(p, cfg.Listen, s.maxLinks)
	if err != nil {
		return nil, err
	}
	defer closeOnFailure(h)
	if err := s.useState(p, h); err != nil {
		return nil, err
	}
	if len(s.seeds) == 0 && !p.Member && !cfg.Create {
		return nil, fmt.Errorf("%w: the token names only this host's own addresses: create one with the address of a member", ErrNoSeeds)
	}
	s.bulkConns = s.bulkConns || s.allow == nil // Peers with an allow list would refuse them.
	var n *Node
	var loadErr error
	err = p.AwaitLoad(ctx, func() { n, loadErr = newNode(h, s) }, func() {
		if n != nil {
			_ = n.Close() // Nobody is left to tell.
		}
		_ = h.Close()
	})
	if abandoned = err != nil; abandoned {
		return nil, err
	}
	if loadErr != nil {
		return nil, loadErr
	}
	if err := n.runSetups(); err != nil {
		return nil, err
	}
	defer closeOnFailure(n)
	overlayOf(n).OnStopWaitingForStore(p.StopWaiting)
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	err = overlayOf(n).KeepJoining(ctx, func(err error) bool { return !overlay.IsRejection(err) })
	if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		err = fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	if err != nil {
		return nil, publicError(err)
	}
	return n, adopt(ctx, n, p)
}

// newHost starts the host of a node from Open.
func newHost(p *state.Program, listen []string, maxLinks int) (host.Host, error) {
	if len(listen) == 0 {
		listen = []string{":0"}
	}
	at, err := p.ListenAddrs(listen)
	if err != nil {
		return nil, err
	}
	secured, err := transports.Option(false)
	if err != nil {
		return nil, err
	}
	return libp2p.New(secured, libp2p.Identity(p.Key), libp2p.ListenAddrs(at...), HostOptions(maxLinks), hostconfig.Dedicated)
}

// useState completes the settings with the overlay and the datastore of p.
func (s *settings) useState(p *state.Program, h host.Host) error {
	s.Access = p.Overlay.Access()
	s.Access.Name = access.HostName()
	if p.Member && len(s.seeds) == 0 {
		s.founding = recovery.IfUnreached
	}
	if s.store == nil {
		s.store = p.Store
	}
	opts := []Option{WithNetwork(p.Overlay.Network)}
	if s.secret == nil && p.Overlay.Secrets != nil {
		opts = append(opts, WithSecret(p.Overlay.Secrets...))
	}
	if seeds := p.Overlay.OtherSeeds(h.Addrs()); len(seeds) > 0 {
		source, err := ParseSeeds(seeds...)
		if err != nil {
			return err
		}
		opts = append(opts, WithSeeds(source))
	}
	return s.apply(opts)
}

// ownedState is a *state.Program. It hides that type from importers; see stack.Slot.
type ownedState interface {
	SaveSecrets([]string) error
	BecomeSigner() (ID, error)
	CloseWithin(context.Context) error
}

// adopt saves p, and makes n the owner of p and of its host.
func adopt(ctx context.Context, n *Node, p *state.Program) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if overlayOf(n).IsClosed() { // The function given to WithSetup may have passed the node on.
		return ErrClosed
	}
	if err := p.Commit(ctx, n.secrets); err != nil {
		return err
	}
	n.owned = p
	return nil
}

// release closes what Open has created for the node.
func (n *Node) release(ctx context.Context) error {
	n.mu.Lock()
	p := n.owned
	n.mu.Unlock()
	if p == nil {
		return nil
	}
	return errors.Join(n.Host().Close(), publicError(p.CloseWithin(ctx)))
}
