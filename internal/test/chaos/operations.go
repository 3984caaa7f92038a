package main

import (
	"context"
	"slices"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
)

// operations holds the calls that a worker makes on request.
var operations = map[string]func(context.Context, *worker, request) (response, error){
	"read": onRegister(func(ctx context.Context, _ *worker, r *tapestry.Register, _ request) ([]byte, error) {
		value, _, err := r.Read(ctx)
		return value, err
	}),
	"append": onRegister(func(ctx context.Context, _ *worker, r *tapestry.Register, q request) ([]byte, error) {
		value, _, err := r.Update(ctx, func(old []byte) ([]byte, error) { return append(old, q.Arg...), nil })
		return value, err
	}),
	"set members": onRegister(func(ctx context.Context, w *worker, r *tapestry.Register, q request) ([]byte, error) {
		return nil, r.SetMembers(ctx, w.idsOf(q.Nodes)...)
	}),
	"create": func(ctx context.Context, w *worker, q request) (response, error) {
		r, err := w.register(ctx, q.Key, q.Nodes)
		if err == nil {
			_, _, err = r.Update(ctx, func(old []byte) ([]byte, error) { return old, nil })
		}
		return response{}, err
	},
	"merge": merge,
	"count": func(ctx context.Context, w *worker, q request) (response, error) {
		total, err := w.node.Counter(q.Key).Add(ctx, int64(len(q.Arg)))
		return response{Number: total}, err
	},
	"put": func(ctx context.Context, w *worker, q request) (response, error) {
		key := keyFrom(q.Key)
		public, err := crypto.MarshalPublicKey(key.GetPublic())
		if err == nil {
			err = w.node.Routing().PutValue(ctx, routing.KeyForPublicKey(peerOf(key)), public)
		}
		return response{}, err
	},
	"get": func(ctx context.Context, w *worker, q request) (response, error) {
		_, err := w.node.Routing().GetValue(ctx, routing.KeyForPublicKey(peerOf(keyFrom(q.Key))))
		return response{}, err
	},
	"one": func(ctx context.Context, w *worker, q request) (response, error) {
		d, err := w.node.RouteToObject(ctx, guidOf(service), "one", []byte(q.Arg))
		return response{Nodes: []int{slices.Index(w.ids, d.Replica.ID)}}, err
	},
	"all": func(ctx context.Context, w *worker, q request) (response, error) {
		report, err := w.node.RouteToAll(ctx, guidOf(topic), "all", []byte(q.Arg))
		return response{Handled: report.Handled, Failed: report.Failed}, err
	},
	"publish": func(ctx context.Context, w *worker, q request) (response, error) {
		return response{}, w.node.PublishObject(ctx, guidOf(q.Key), "object")
	},
	"unpublish": func(ctx context.Context, w *worker, q request) (response, error) {
		return response{}, w.node.UnpublishObject(ctx, guidOf(q.Key), "object")
	},
	"locate": func(ctx context.Context, w *worker, q request) (r response, _ error) {
		for replica, err := range w.node.LocateObject(ctx, guidOf(q.Key), "object", tapestry.Fresh()) {
			if err != nil {
				return r, err
			}
			r.Nodes = append(r.Nodes, slices.Index(w.ids, replica.ID))
		}
		return r, nil
	},
	"status": func(_ context.Context, w *worker, _ request) (response, error) {
		s := w.node.Status()
		return response{Number: int64(len(s.LeafSet)), Failed: s.Resume.Left}, nil
	},
	"cut": func(_ context.Context, w *worker, q request) (response, error) {
		w.blocked.Clear()
		for _, i := range q.Nodes {
			p := peerOf(w.key(i))
			w.blocked.Store(p, true)
			_ = w.host.Network().ClosePeer(p) // There may be no connection.
		}
		return response{}, nil
	},
	"shutdown": func(ctx context.Context, w *worker, _ request) (response, error) {
		defer w.host.Close()
		return response{}, w.node.Shutdown(ctx)
	},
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

// onRegister returns an operation that calls f with the register that a request names.
func onRegister(f func(context.Context, *worker, *tapestry.Register, request) ([]byte, error)) func(context.Context, *worker, request) (response, error) {
	return func(ctx context.Context, w *worker, q request) (response, error) {
		r, err := w.register(ctx, q.Key, nil)
		if err != nil {
			return response{}, err
		}
		value, err := f(ctx, w, r, q)
		return response{Value: string(value)}, err
	}
}

// merge adds the request's argument, if any, to a set.
func merge(ctx context.Context, w *worker, q request) (_ response, err error) {
	var delta []byte
	if q.Arg != "" {
		if delta, err = aggregate.Answer(aggregate.Tally{q.Arg: 1}); err != nil {
			return response{}, err
		}
	}
	m, err := w.node.MergeValue(ctx, q.Key, "set", delta, tapestry.After(q.Token))
	return response{Value: string(m.Value), Token: m.Token}, err
}
