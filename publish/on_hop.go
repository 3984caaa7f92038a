package publish

import (
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// OnHop stores the pointer that a publish request brings (JSAC Fig. 2). The root also answers it.
func (p *Publisher) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	result, err := p.deposit(e, r, at)
	if err != nil {
		e.Emit(&env.Dropped{Why: "publish: bad record", Peer: at.From})
		p.Router.Answer(e, r, nil, wire.Refusal_REFUSAL_INVALID)
		return routing.Consumed
	}
	if at.Note != nil && result.Pointer != nil {
		at.Note.Pointers = uint32(len(p.Store.Live(result.Pointer.Key(), e.Now(), wire.MaxFound)))
	}
	switch {
	case result.Kind == pointers.Older:
		// Its server must know, or it would take the older record for placed.
		p.acknowledge(e, r, result.Pointer.Sequence())
	case !at.Root:
		return routing.Continue // a hop that is full does not stand in the way
	case result.Kind == pointers.Ignored:
		e.Emit(&env.Dropped{Why: "publish: run out", Peer: at.From})
		p.Router.Answer(e, r, nil, wire.Refusal_REFUSAL_INVALID)
	case result.Kind == pointers.Full:
		p.Router.Decline(e, r, result.Limit, p.roomIn(e, result.Limit))
	case result.Kind == pointers.NotHeld:
		p.acknowledge(e, r, pointers.Sequence{})
	case result.Pointer.State == pointers.Withdrawn && len(p.held) < maxHeld && !p.Placement.Settled(e, result.Pointer):
		p.held = append(p.held, withdrawal{r, result.Pointer})
	default:
		p.acknowledge(e, r, result.Pointer.Sequence())
	}
	return routing.Consumed
}

// roomIn estimates when there will be room for a refused pointer, 0 if that is unknown. Pointers
// only run out when their server has fallen silent. The time is random, so that not all refused
// servers come back at once.
func (p *Publisher) roomIn(e env.Env, limit wire.Limit) time.Duration {
	at, ok := p.Store.NextDeadline(e.Now().Add(lease.Life - 2*lease.Period))
	if !ok || limit == wire.Limit_LIMIT_SERVER || limit == wire.Limit_LIMIT_OBJECT {
		return 0
	}
	wait := max(at.Sub(e.Now()), time.Second)
	return wait + p.random(e, wait/2)
}

// withdrawal is a request that this root has not answered yet, because holders of copies do not
// know of it: a lookup may meet one of them before it comes here.
type withdrawal struct {
	request *wire.Routed
	pointer *pointers.Pointer
}

// maxHeld bounds how many wait at once. The others are acknowledged as they come.
const maxHeld = 1024

// OnSettled acknowledges a withdrawal that all holders of copies know of. If it is this node's own,
// it may be complete now.
func (p *Publisher) OnSettled(e env.Env, m *env.Settled) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	var known []withdrawal
	p.held = slices.DeleteFunc(p.held, func(w withdrawal) bool {
		is := w.pointer.Key() == key && w.pointer.Server.ID == m.Server
		if is {
			known = append(known, w)
		}
		return is
	})
	for _, w := range known {
		p.acknowledge(e, w.request, w.pointer.Sequence())
	}
	if pub := p.singles[key]; pub != nil && m.Server == p.cfg.Self {
		pub.known = true
		p.settle(e, pub)
	}
}

func (p *Publisher) acknowledge(e env.Env, r *wire.Routed, held pointers.Sequence) {
	p.Router.Answer(e, r, wire.Pack(&wire.PublishReply{
		HeldGeneration: held.Generation, HeldCounter: held.Counter,
	}), wire.Refusal_REFUSAL_NONE)
}

// deposit hands what a publish request brings to package placement. The signatures of both records
// were checked when the message arrived, and that the pointer is signed by the server that it
// names.
func (p *Publisher) deposit(e env.Env, r *wire.Routed, at routing.At) (pointers.Result, error) {
	m, err := wire.Unpack(r.Body, new(wire.Publish))
	if err != nil {
		return pointers.Result{}, err
	}
	rec, err := m.Pointer.Pointer()
	if err != nil {
		return pointers.Result{}, err
	}
	if p.cfg.Space.Salted(wire.ID(rec.Guid), int(m.Salt), int(m.Roots)) != wire.ID(r.Key) {
		return pointers.Result{}, errors.New("the key is not the salted key of the object")
	}
	next := at.Next.To
	if at.Root {
		next = p.cfg.Self
	}
	spent := time.Duration(min(r.SpentUs, maxSpent)) * time.Microsecond
	return p.Placement.Arrive(e, placement.Arrival{Publish: m, From: at.From, Next: next, Latency: spent})
}

// maxSpent bounds what a request may claim to have spent, in microseconds.
const maxSpent = uint64(time.Hour / time.Microsecond)
