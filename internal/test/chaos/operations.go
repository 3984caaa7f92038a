package main

import (
	"context"
	"slices"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
)

// do makes the call that q asks for.
func (w *worker) do(ctx context.Context, q request) (r response, err error) {
	switch q.Op {
	case "create", "read", "append", "set members":
		value, err := w.onRegister(ctx, q)
		return response{Value: string(value)}, err
	case "merge":
		return w.merge(ctx, q)
	case "count":
		r.Number, err = w.node.Counter(q.Key).Add(ctx, int64(len(q.Arg)))
	case "put":
		key := keyFrom(q.Key)
		public, err := crypto.MarshalPublicKey(key.GetPublic())
		if err != nil {
			return r, err
		}
		return r, w.node.Routing().PutValue(ctx, routing.KeyForPublicKey(peerOf(key)), public)
	case "get":
		_, err = w.node.Routing().GetValue(ctx, routing.KeyForPublicKey(peerOf(keyFrom(q.Key))))
	case "one":
		d, err := w.node.RouteToObject(ctx, guidOf(service), "one", []byte(q.Arg))
		return response{Nodes: []int{slices.Index(w.ids, d.Replica.ID)}}, err
	case "all":
		report, err := w.node.RouteToAll(ctx, guidOf(topic), "all", []byte(q.Arg))
		return response{Handled: report.Handled, Failed: report.Failed}, err
	case "publish":
		err = w.node.PublishObject(ctx, guidOf(q.Key), "object")
	case "unpublish":
		err = w.node.UnpublishObject(ctx, guidOf(q.Key), "object")
	case "locate":
		for replica, err := range w.node.LocateObject(ctx, guidOf(q.Key), "object", tapestry.Fresh()) {
			if err != nil {
				return r, err
			}
			r.Nodes = append(r.Nodes, slices.Index(w.ids, replica.ID))
		}
	case "status":
		s := w.node.Status()
		r = response{Number: int64(len(s.LeafSet)), Failed: s.Resume.Left}
	case "cut":
		w.blocked.Clear()
		for _, i := range q.Nodes {
			p := peerOf(w.key(i))
			w.blocked.Store(p, true)
			_ = w.host.Network().ClosePeer(p) // There may be no connection.
		}
	case "shutdown":
		defer w.host.Close()
		err = w.node.Shutdown(ctx)
	default:
		panic("unknown operation " + q.Op)
	}
	return r, err
}

func guidOf(name string) tapestry.GUID { return tapestry.GUIDFromBytes([]byte(name)) }

func (w *worker) idsOf(nodes []int) (ids []tapestry.ID) {
	for _, i := range nodes {
		ids = append(ids, w.ids[i])
	}
	return ids
}

// register returns the handle of a register. members are needed only to create it.
func (w *worker) register(ctx context.Context, name string, members []int) (*tapestry.Register, error) {
	if r, ok := w.registers.Load(name); ok {
		return r.(*tapestry.Register), nil
	}
	r, err := w.node.Register(ctx, name, w.idsOf(members)...)
	if err == nil {
		w.registers.Store(name, r)
	}
	return r, err
}

// onRegister makes a call on the register that q names.
func (w *worker) onRegister(ctx context.Context, q request) (value []byte, err error) {
	var members []int
	if q.Op == "create" {
		members = q.Nodes
	}
	r, err := w.register(ctx, q.Key, members)
	if err != nil {
		return nil, err
	}
	switch q.Op {
	case "read":
		value, _, err = r.Read(ctx)
	case "set members":
		err = r.SetMembers(ctx, w.idsOf(q.Nodes)...)
	default: // A create appends nothing.
		value, _, err = r.Update(ctx, func(old []byte) ([]byte, error) { return append(old, q.Arg...), nil })
	}
	return value, err
}

// merge adds the request's argument, if any, to a set.
func (w *worker) merge(ctx context.Context, q request) (_ response, err error) {
	var delta []byte
	if q.Arg != "" {
		if delta, err = aggregate.Answer(aggregate.Tally{q.Arg: 1}); err != nil {
			return response{}, err
		}
	}
	m, err := w.node.MergeValue(ctx, q.Key, "set", delta, tapestry.After(q.Token))
	return response{Value: string(m.Value), Token: m.Token}, err
}
