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

// OnHop stores the pointer carried by a publish request (JSAC Fig. 2). If this node is the root, it
// also replies.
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
		// This node already stores a newer record. Reply with its sequence number, so that the server
		// does not assume that the older record was stored.
		p.acknowledge(e, r, result.Pointer.Sequence())
	case !at.Root:
		return routing.Continue // forward even if this hop's store is full
	case result.Kind == pointers.Ignored:
		e.Emit(&env.Dropped{Why: "publish: run out", Peer: at.From})
		p.Router.Answer(e, r, nil, wire.Refusal_REFUSAL_INVALID)
	case result.Kind == pointers.Full:
		p.Router.Decline(e, r, result.Limit, p.estimateRetryAfter(e, result.Limit))
	case result.Kind == pointers.NotHeld:
		p.acknowledge(e, r, pointers.Sequence{})
	case result.Pointer.State == pointers.Withdrawn && len(p.held) < maxHeld && !p.Placement.Settled(e, result.Pointer):
		p.held = append(p.held, heldWithdrawal{r, result.Pointer})
	default:
		p.acknowledge(e, r, result.Pointer.Sequence())
	}
	return routing.Consumed
}

// estimateRetryAfter estimates when the store will have room for a refused pointer, or returns 0 if
// that is unknown. The estimate is the next time that a pointer expires, which happens only if its
// server has become unresponsive. The result is jittered, so that refused servers do not all retry
// together.
func (p *Publisher) estimateRetryAfter(e env.Env, limit wire.Limit) time.Duration {
	at, ok := p.Store.NextDeadline(e.Now().Add(lease.Life - 2*lease.Period))
	if !ok || limit == wire.Limit_LIMIT_SERVER || limit == wire.Limit_LIMIT_OBJECT {
		return 0
	}
	wait := max(at.Sub(e.Now()), time.Second)
	return wait + randomDuration(e, wait/2)
}

// heldWithdrawal is a withdrawal request that this root has not acknowledged yet. The root waits
// until the nodes that store copies of the pointer have received the tombstone. Until then, a
// lookup could still find one of the copies.
type heldWithdrawal struct {
	request *wire.Routed
	pointer *pointers.Pointer
}

// maxHeld is the maximum number of withdrawal requests whose acknowledgement this root delays (see
// heldWithdrawal). Further withdrawals are acknowledged immediately.
const maxHeld = 1024

// OnSettled is called when every node that stored a copy of a withdrawn pointer has received the
// tombstone. It sends the acknowledgements that this root has delayed for that pointer. If this
// node itself withdrew the object, the withdrawal may now be complete.
func (p *Publisher) OnSettled(e env.Env, m *env.Settled) {
	key := pointers.Key{GUID: m.GUID, App: m.App}
	var settled []heldWithdrawal
	p.held = slices.DeleteFunc(p.held, func(w heldWithdrawal) bool {
		is := w.pointer.Key() == key && w.pointer.Server.ID == m.Server
		if is {
			settled = append(settled, w)
		}
		return is
	})
	for _, w := range settled {
		p.acknowledge(e, w.request, w.pointer.Sequence())
	}
	if pub := p.singles[key]; pub != nil && m.Server == p.cfg.Self {
		pub.settled = true
		p.evaluate(e, pub)
	}
}

func (p *Publisher) acknowledge(e env.Env, r *wire.Routed, held pointers.Sequence) {
	p.Router.Answer(e, r, wire.Pack(&wire.PublishReply{
		HeldGeneration: held.Generation, HeldCounter: held.Counter,
	}), wire.Refusal_REFUSAL_NONE)
}

// deposit passes the pointer in a publish request to package placement. It checks no signatures. On
// arrival, the host has already verified the pointer and the server's node record, and that the
// server itself signed the pointer.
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

// maxSpent caps the path latency that a request can claim, in microseconds.
const maxSpent = uint64(time.Hour / time.Microsecond)
