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
		// Reply with the newer stored sequence, so that the server does not assume that its older
		// record was stored.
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

// estimateRetryAfter estimates when the store will have capacity for a refused pointer, or returns
// 0 if that is unknown. Pointers expire only if their server has become unresponsive. The result is
// jittered, so that refused servers do not all retry together.
func (p *Publisher) estimateRetryAfter(e env.Env, limit wire.Limit) time.Duration {
	at, ok := p.Store.NextDeadline(e.Now().Add(lease.Life - 2*lease.Period))
	if !ok || limit == wire.Limit_LIMIT_SERVER || limit == wire.Limit_LIMIT_OBJECT {
		return 0
	}
	wait := max(at.Sub(e.Now()), time.Second)
	return wait + p.random(e, wait/2)
}

// heldWithdrawal is a withdrawal request whose acknowledgement this root delays until the holders
// of the pointer's copies have the tombstone. Until then a lookup could still find one of the
// copies.
type heldWithdrawal struct {
	request *wire.Routed
	pointer *pointers.Pointer
}

// maxHeld limits the number of held withdrawals. Beyond it, withdrawals are acknowledged
// immediately.
const maxHeld = 1024

// OnSettled handles the news that all holders of a pointer's copies have its tombstone. It
// acknowledges the held requests for that pointer. If the withdrawal is this node's own, it may now
// be complete.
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

// deposit passes the pointer in a publish request to package placement. When the message arrived,
// the host verified the signatures of both records, and that the pointer's signer is its server.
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
