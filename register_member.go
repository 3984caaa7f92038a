package tapestry

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/service/register"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// This file connects package register to the overlay (docs/protocol/extensions.md §7.10).

const (
	// registerApp is the reserved application for register requests. Members also publish their
	// registers under it, so that other nodes can find them.
	registerApp AppID = "/tapestry/register"
	// voteLogApp is the reserved application for exchanging the vote logs of members.
	voteLogApp AppID = "/tapestry/votes"
)

func registerKey(name string) pointers.Key {
	return pointers.Key{GUID: GUIDFromBytes([]byte(string(registerApp) + "/" + name)), App: string(registerApp)}
}

func (n *Node) openRegisters(ctx context.Context) (err error) {
	s := &n.settings
	n.elections = register.NewElections(n.id)
	if n.voteLogs, err = register.OpenLogStore(ctx, s.store, n.storeKey("votes"), s.network, n.isNeighbor); err != nil {
		return datastoreError(err)
	}
	key := n.host.Peerstore().PrivKey(n.host.ID())
	if s.store == nil || key == nil { // p2p.New reports a missing key.
		return nil
	}
	n.member, err = register.OpenMember(ctx, registerNode{n}, register.MemberConfig{
		Network: s.network, Self: n.id, Key: key, Store: s.store, Prefix: n.storeKey("registers"), LogStore: n.voteLogs, Ready: n.life.ready,
	})
	if err != nil {
		return datastoreError(err)
	}
	return nil
}

// isNeighbor reports whether p is this node's host, or has a link to it.
func (n *Node) isNeighbor(p peer.ID) (yes bool) {
	n.overlay.Inspect(func(core *node.Node) { yes = core.Linked(NodeIDFromPeer(p)) })
	return yes || p == n.host.ID()
}

// errNoDatastore is matched by its text in remote errors, so the text must not change.
var errNoDatastore = fmt.Errorf("%w: a member of a register needs a datastore (WithDatastore)", register.ErrUnfit)

func (n *Node) answerRegister(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if n.member == nil {
		return nil, errNoDatastore
	}
	return n.member.Answer(ctx, q)
}

func (n *Node) handleRegister(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	q, err := wire.Unpack(in.Payload, new(wire.RegisterRequest))
	if err != nil {
		return nil, err
	}
	a, err := n.answerRegister(ctx, q)
	if err != nil {
		return nil, err
	}
	return wire.Pack(a), nil
}

func (n *Node) handleVoteLog(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	return n.voteLogs.Exchange(ctx, in.Payload)
}

// registerNode implements register.Node.
type registerNode struct{ *Node }

// Send retransmits the request until the member replies.
func (n registerNode) Send(ctx context.Context, member ID, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if n.State() == StateNew {
		return nil, fmt.Errorf("%w: %w", register.ErrUnfit, ErrNotJoined)
	}
	if member == n.id {
		return n.answerRegister(ctx, q)
	}
	d, err := n.send(ctx, "register", &env.SendRequest{Key: member, Exact: true, Repeat: true, App: string(registerApp), Payload: wire.Pack(q)})
	if errors.Is(err, HandlerError(errNoDatastore.Error())) || errors.Is(err, HandlerError(register.ErrLost.Error())) || errors.Is(err, ErrNotJoined) {
		err = fmt.Errorf("%w: %w", register.ErrUnfit, err)
	}
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.RegisterReply))
}

var errAlone = errors.New("this node has no neighbor to confirm that it has not voted on the register before")

// sendShared is Send for a register that has other members. A node that has lost its datastore and
// started an overlay of its own has no log holders, and must not take such a register for a new
// one.
func (n registerNode) sendShared(ctx context.Context, member ID, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if member == n.id && n.member != nil && !n.member.Has(q.Name) && n.State() != StateNew && !n.overlay.IsClient() {
		if live, _ := n.LogHolders(); len(live) == 0 {
			return nil, errAlone
		}
	}
	return n.Send(ctx, member, q)
}

// memberQueryTimeout bounds the query of a node that advertises a register.
const memberQueryTimeout = 3 * time.Second

func (n registerNode) Discover(ctx context.Context, name string, found func(*wire.RegisterRecord)) error {
	var queries sync.WaitGroup
	defer queries.Wait()
	for server, err := range n.LocateObject(ctx, registerKey(name).GUID, registerApp, All()) {
		if err != nil {
			return err
		}
		queries.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, memberQueryTimeout)
			defer cancel()
			if a, err := n.Send(ctx, server.ID, &wire.RegisterRequest{Name: name}); err == nil && a.Record.State != nil {
				found(a.Record)
			}
		})
	}
	return nil
}

func (n registerNode) Advertise(ctx context.Context, name string, isMember bool) error {
	key := registerKey(name)
	var placed, served bool
	n.overlay.Inspect(func(core *node.Node) { placed, served = core.IsPlaced(key), core.Publishes(key) })
	switch {
	case isMember && !placed:
		return n.publisher.Publish(ctx, key)
	case !isMember && served:
		return n.publisher.Unpublish(ctx, key)
	}
	return nil
}

func (n registerNode) LogHolders() (live []ID, suspects int) {
	n.overlay.Inspect(func(core *node.Node) {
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

func (n registerNode) ExchangeLog(ctx context.Context, id ID, signed []byte) ([]byte, error) {
	d, err := n.sendTo(ctx, id, voteLogApp, signed)
	if errors.Is(err, ErrNoHandler) { // The node is of an older release.
		return nil, nil
	}
	return d.Reply, err
}
