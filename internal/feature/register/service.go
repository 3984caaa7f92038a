package register

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// App is the reserved application for register requests. Members also publish their
	// registers under it, so that other nodes can find them.
	App = "/tapestry/register"
	// voteLogApp is the reserved application for exchanging the vote logs of members.
	voteLogApp = "/tapestry/votes"
)

func registerKey(name string) pointers.Key {
	return pointers.Key{GUID: idspace.Hash([]byte(App + "/" + name)), App: App}
}

// A Service connects the registers of one node to the overlay. It is safe for concurrent use.
type Service struct {
	*Elections
	node      *overlay.Node
	publisher *publisher.Publisher
	key       crypto.PrivKey // signs the vote log
	logs      *LogStore
	member    *Member // nil without a datastore
	// inUse is false on a node of NewRouting until its program opens a register. Such a node takes no
	// new register, and persists no vote log of another node.
	inUse atomic.Bool
}

// OpenService returns a Service with the state that an earlier run has persisted.
func OpenService(ctx context.Context, n *overlay.Node, p *publisher.Publisher) (s *Service, err error) {
	s = &Service{Elections: newElections(n.Self), node: n, publisher: p, key: n.Host.Key()}
	s.inUse.Store(!n.Standalone)
	s.logs, err = openLogStore(ctx, n.Store, n.StoreKey("votes"), n.Network, s.isNeighbor)
	if err == nil && n.Store != nil && s.key != nil { // n.Start reports a missing key.
		s.member, err = openMember(ctx, s)
	}
	return s, overlay.DatastoreError(err)
}

// Start registers the handlers and starts the background work.
func (s *Service) Start() {
	s.node.HandleFunc(App, s.handleRequest)
	s.node.HandleFunc(voteLogApp, s.handleVoteLog)
	if s.member != nil {
		s.member.start()
	}
}

// Stop stops the background work. The node still answers requests.
func (s *Service) Stop() {
	if s.member != nil {
		s.member.group.Stop()
	}
}

// NeighborChanged reports that a neighbor has appeared, restarted or gone. It does not block.
func (s *Service) NeighborChanged(id idspace.ID) {
	if s.member != nil {
		s.member.votes.neighborChanged(id)
		s.member.checks.neighborChanged(id)
	}
}

// Open returns a proposer for a register. members are used if the register does not exist yet.
func (s *Service) Open(ctx context.Context, name string, members []idspace.ID) (*Register, error) {
	const op = "register"
	if !s.inUse.Swap(true) && s.member != nil {
		s.member.votes.wake.Notify()
	}
	r := New(name, slices.Clone(members), s.send, s.node.Spawn)
	r.introduce, r.discover = s.introduce, s.discover
	var found bool
	err := s.Call(ctx, op, func(ctx context.Context) (err error) {
		found, err = r.Discover(ctx)
		return err
	})
	switch {
	case found || (len(members) > 0 && s.node.State() < overlay.StateLeft):
		return r, nil
	case errors.Is(err, overlay.ErrNotFound):
		err = &overlay.OpError{Op: op, Err: fmt.Errorf("%w: there is no register %q yet: name its members to create it", overlay.ErrNotFound, name)}
	case err == nil:
		err = &overlay.OpError{Op: op, Err: overlay.ErrUnknown}
	}
	return nil, err
}

// Call runs a call of the proposer, and converts its error. The call ends when the node stops.
func (s *Service) Call(ctx context.Context, op string, f func(context.Context) error) error {
	if err := s.node.Admit(ctx); err != nil {
		return &overlay.OpError{Op: op, Err: err}
	}
	defer s.node.Calls.End(s.node.Calls.Begin())
	ctx, cancel := job.WithCancelOf(ctx, s.node.Jobs.Context())
	defer cancel()
	return s.CallError(op, f(ctx))
}

// CallError converts an error of this package to that of the API.
func (s *Service) CallError(op string, err error) error {
	if err == nil {
		return nil
	}
	unknown := errors.Is(err, ErrIndeterminate)
	switch {
	case errors.Is(err, ErrStopped), s.node.State() >= overlay.StateLeft:
		err = s.node.StopError()
	case errors.Is(err, ErrNewMembers):
		err = overlay.OptionError(err)
	}
	if unknown {
		err = overlay.Indeterminate(err)
	}
	return &overlay.OpError{Op: op, Err: err}
}

// isNeighbor reports whether p is this node's host, or has a link to it.
func (s *Service) isNeighbor(p peer.ID) (yes bool) {
	s.node.P2P.Inspect(func(core node.View) { yes = core.Linked(overlay.IDOf(p)) })
	return yes || p == s.node.Host.ID()
}

// errNoDatastore is matched by its text in remote errors, so the text must not change.
var errNoDatastore = fmt.Errorf("%w: a member of a register needs a datastore (WithDatastore)", ErrUnfit)

func (s *Service) answer(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if s.member == nil {
		return nil, errNoDatastore
	}
	return s.member.Answer(ctx, q)
}

func (s *Service) handleRequest(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	q, err := wire.Unpack(in.Payload, new(wire.RegisterRequest))
	if err != nil {
		return nil, err
	}
	a, err := s.answer(ctx, q)
	if err != nil {
		return nil, err
	}
	return wire.Pack(a), nil
}

// handleVoteLog keeps the sender's log. An empty message is a request for this node's own.
func (s *Service) handleVoteLog(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	switch {
	case len(in.Payload) > 0:
		return s.logs.Exchange(ctx, in.Payload, s.inUse.Load())
	case s.member == nil:
		return nil, nil
	}
	return s.member.votes.log().MarshalRecord()
}

// send retransmits the request until the member replies.
func (s *Service) send(ctx context.Context, member idspace.ID, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if s.node.State() == overlay.StateNew {
		return nil, fmt.Errorf("%w: %w", ErrUnfit, overlay.ErrNotJoined)
	}
	if member == s.node.Self {
		return s.answer(ctx, q)
	}
	d, err := s.node.Send(ctx, "register", &env.SendRequest{Key: member, Exact: true, Repeat: true, App: App, Payload: wire.Pack(q)})
	for _, unfit := range []error{errNoDatastore, ErrLost, errTwoRegisters} {
		if errors.Is(err, overlay.HandlerError(unfit.Error())) {
			return nil, unfit
		}
	}
	if errors.Is(err, overlay.ErrNotJoined) {
		err = fmt.Errorf("%w: %w", ErrUnfit, err)
	}
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.RegisterReply))
}

// introduce is an IntroduceFunc. Unlike send, it ends as soon as the overlay finds a member gone.
// One that hangs costs the usual timeout of a message, but at most half of the caller's time.
func (s *Service) introduce(ctx context.Context, members []idspace.ID, q *wire.RegisterRequest) {
	ctx, cancel := s.node.WithTimeFraction(ctx, 0.5)
	defer cancel()
	ctx, cancel = context.WithTimeout(ctx, overlay.DefaultTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, id := range members {
		calls.Go(func() { _, _ = s.node.SendTo(ctx, id, App, wire.Pack(q)) }) // The change needs only a majority.
	}
	calls.Wait()
}

// memberQueryTimeout bounds the query of a node that advertises a register.
const memberQueryTimeout = 3 * time.Second

// read returns a node's record of a register, or nil if the node does not reply.
func (s *Service) read(ctx context.Context, id idspace.ID, name string) *wire.RegisterRecord {
	ctx, cancel := context.WithTimeout(ctx, memberQueryTimeout)
	defer cancel()
	if a, err := s.send(ctx, id, &wire.RegisterRequest{Name: name}); err == nil {
		return a.Record
	}
	return nil
}

// everyServer is the lookup for the nodes that advertise a register.
var everyServer = overlay.Lookup{All: true, Limit: math.MaxInt}

// discover is a DiscoverFunc.
func (s *Service) discover(ctx context.Context, name string, rootsOnly bool, found func(*wire.RegisterRecord)) error {
	var queries sync.WaitGroup
	defer queries.Wait()
	lookup := everyServer
	lookup.Fresh, lookup.Prompt = rootsOnly, rootsOnly
	return s.node.LocateEach(ctx, registerKey(name), lookup, func(members []env.Replica) bool {
		for _, m := range members {
			queries.Go(func() {
				if record := s.read(ctx, m.Server, name); record.GetState() != nil {
					found(record)
				}
			})
		}
		return true
	})
}

// advertise makes this node discoverable as a member of a register, or stops that.
func (s *Service) advertise(ctx context.Context, name string, isMember bool) error {
	key := registerKey(name)
	var placed, served bool
	s.node.P2P.Inspect(func(core node.View) {
		placed = core.IsPlaced(key)
		served = core.Publishes(key)
	})
	switch {
	case isMember && !placed:
		return s.publisher.Publish(ctx, key)
	case !isMember && served:
		return s.publisher.Unpublish(ctx, key)
	}
	return nil
}

// logHolders returns the node's responsive ring neighbors, and the number of the others.
func (s *Service) logHolders() (live []idspace.ID, suspects int) {
	s.node.P2P.Inspect(func(core node.View) {
		for _, id := range core.Tables().Leaves.All() {
			if core.Suspects(id) {
				suspects++
			} else {
				live = append(live, id)
			}
		}
	})
	return live, suspects
}

// exchangeLog calls LogStore.Exchange on another node.
func (s *Service) exchangeLog(ctx context.Context, id idspace.ID, signed []byte) ([]byte, error) {
	d, err := s.node.SendTo(ctx, id, voteLogApp, signed)
	if errors.Is(err, overlay.ErrNoHandler) { // The node has not registered its handlers yet.
		return nil, nil
	}
	return d.Reply, err
}
