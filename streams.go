package tapestry

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
)

// OpenStream opens a direct stream to a near server of g that serves app over streams
// (StreamHandler). If it cannot reach that one, it tries others. It never returns a stream to this
// node itself.
//
// It takes a server from the first answer, which is nearly always the nearest. With Prefer,
// LocalOnly, Limit, All or Fresh it first searches as LocateObject does, which takes several times
// as long.
//
// The server was heard of within the last seconds, or has answered. OpenStream may open a
// connection, because large data does not travel over the overlay's links.
func (n *Node) OpenStream(ctx context.Context, g GUID, app AppID, opts ...LocateOption) (network.Stream, Replica, error) {
	ctx, cancel := n.limit(ctx)
	defer cancel()
	opts = slices.Concat(opts, []LocateOption{Without(n.id)})
	to := opening{node: n, object: g, app: app}
	var first chan opened
	if anyWillDo(opts) {
		found, err := n.locate(ctx, g, app, slices.Concat(opts, []LocateOption{First()}))
		if err != nil {
			return nil, Replica{}, err
		}
		first = to.begin(ctx, found)
		select {
		case o := <-first:
			if o.err == nil {
				return o.stream, o.server, nil
			}
			first = nil
		case <-time.After(soon):
		}
	}
	var o opened
	found, err := n.locate(ctx, g, app, opts)
	if err == nil {
		o = to.open(ctx, found)
	} else {
		o.err = err
	}
	if first != nil {
		o = o.or(first)
	}
	return o.stream, o.server, o.err
}

// anyWillDo reports whether a search with these options may end with the first answer.
func anyWillDo(opts []LocateOption) bool {
	s := search{home: "any"} // a search that prefers it is one that prefers a zone
	for _, o := range opts {
		if o(&s) != nil {
			return false
		}
	}
	return s.zone == "" && s.limit == 0 && !s.fresh
}

// soon is how long OpenStream waits for the servers of the first answer alone. They were not
// measured, and may be dead.
const soon = time.Second

// opening is a call of OpenStream.
type opening struct {
	node   *Node
	object GUID
	app    AppID
	sure   bool // it takes only a server that surely lives
}

// opened is a stream to a server, or why there is none.
type opened struct {
	stream network.Stream
	server Replica
	err    error
}

// or returns what a second try has brought, or else what the first one will. A stream too many is
// closed.
func (o opened) or(first chan opened) opened {
	if o.err != nil {
		if f := <-first; f.err == nil {
			return f
		}
		return o
	}
	go func() {
		if f := <-first; f.err == nil {
			f.stream.Reset()
		}
	}()
	return o
}

// begin opens a stream to a server of the first answer in the background.
func (o opening) begin(ctx context.Context, found []env.Replica) chan opened {
	o.sure = true
	first := make(chan opened, 1)
	go func() { first <- o.open(ctx, found) }()
	return first
}

// open opens a stream to the first of these servers that it can reach. Clients come last, because
// they can hardly be dialed.
func (o opening) open(ctx context.Context, found []env.Replica) opened {
	slices.SortStableFunc(found, func(a, b env.Replica) int { return cmp.Compare(len(a.Routers), len(b.Routers)) })
	var failures []error
	for _, r := range found {
		at, err := replicaOf(r)
		if err == nil {
			var s network.Stream
			if s, err = o.openTo(ctx, r, at.Peer.ID); err == nil {
				return opened{s, at, nil}
			}
		}
		failures = append(failures, err)
	}
	return opened{err: &OpError{Op: "open stream", ID: o.object, Err: errors.Join(failures...)}}
}

func (o opening) openTo(ctx context.Context, r env.Replica, host peer.ID) (network.Stream, error) {
	lives := r.Measured || o.node.host.Network().Connectedness(host) != network.Connected // then it has to shake hands
	s, err := o.node.world.OpenStream(ctx, r.Server, r.Record, string(o.app), o.object)
	if err != nil || !o.sure || lives {
		return s, err
	}
	if err := p2p.Answers(ctx, s); err != nil {
		s.Reset()
		return nil, err
	}
	return s, nil
}

// OpenStreamTo opens a direct stream to a given node, for the object g of an application that it
// serves over streams. The node need not have published g: another one may have named it.
func (n *Node) OpenStreamTo(ctx context.Context, node peer.AddrInfo, g GUID, app AppID) (network.Stream, error) {
	ctx, cancel := n.limit(ctx)
	defer cancel()
	s, err := n.world.OpenStreamTo(ctx, node, string(app), g)
	if err != nil {
		return nil, &OpError{Op: "open stream", ID: NodeIDFromPeer(node.ID), Err: err}
	}
	return s, nil
}
