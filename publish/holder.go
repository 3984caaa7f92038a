package publish

import (
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
)

// holder is this node's role as a hop or the root of a publish request.
type holder struct {
	self      idspace.ID
	space     idspace.Space
	router    Router
	placement Placement
	store     *pointers.Store

	held []heldWithdrawal // withdrawals whose acknowledgement this root is delaying
}

// arrivalOf decodes and validates the publish request r. It checks no signatures. On arrival, the
// host has already verified the pointer and the server's node record, and that the server itself
// signed the pointer.
func (h *holder) arrivalOf(r *wire.Routed, at routing.At) (placement.Arrival, error) {
	m, err := wire.Unpack(r.Body, new(wire.Publish))
	if err != nil {
		return placement.Arrival{}, err
	}
	rec, err := m.Pointer.Pointer()
	if err != nil {
		return placement.Arrival{}, err
	}
	if h.space.Salted(wire.ID(rec.Guid), int(m.Salt), int(m.Roots)) != wire.ID(r.Key) {
		return placement.Arrival{}, errors.New("the key is not the salted key of the object")
	}
	next := at.Next.To
	if at.Root {
		next = h.self
	}
	spent := time.Duration(min(r.SpentUs, maxSpent)) * time.Microsecond
	return placement.Arrival{Publish: m, From: at.From, Next: next, Latency: spent}, nil
}

// maxSpent caps the path latency that a request can claim, in microseconds.
const maxSpent = uint64(time.Hour / time.Microsecond)

// noteHop adds the number of the object's pointers at this node to the trace of a request, if any.
func (h *holder) noteHop(e env.Env, at routing.At, result pointers.Result) {
	if at.Note != nil && result.Pointer != nil {
		at.Note.Pointers = uint32(len(h.store.Live(result.Pointer.Key(), e.Now(), wire.MaxFound)))
	}
}

func (h *holder) refuseInvalid(e env.Env, r *wire.Routed, at routing.At, why string) {
	e.Emit(&env.Dropped{Why: why, Peer: at.From})
	h.router.Answer(e, r, nil, wire.Refusal_REFUSAL_INVALID)
}

// answerUnstored replies to a request whose record this root has not stored.
func (h *holder) answerUnstored(e env.Env, r *wire.Routed, at routing.At, result pointers.Result) {
	switch result.Kind {
	case pointers.Ignored:
		h.refuseInvalid(e, r, at, "publish: run out")
	case pointers.Full:
		h.router.Decline(e, r, result.Limit, h.estimateRetryAfter(e, result.Limit))
	default: // pointers.NotHeld
		h.acknowledge(e, r, pointers.Sequence{})
	}
}

// estimateRetryAfter estimates when the store will have room for a refused pointer, or returns 0 if
// that is unknown. The estimate is the next time that a pointer expires, which happens only if its
// server has become unresponsive. The result is jittered, so that refused servers do not all retry
// together.
func (h *holder) estimateRetryAfter(e env.Env, limit wire.Limit) time.Duration {
	at, ok := h.store.NextDeadline(e.Now().Add(lease.TTL - 2*lease.Period))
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

// mustDelay reports whether this root must delay its acknowledgement; see heldWithdrawal.
func (h *holder) mustDelay(e env.Env, ptr *pointers.Pointer) bool {
	return ptr.State == pointers.Withdrawn && len(h.held) < maxHeld && !h.placement.Settled(e, ptr)
}

func (h *holder) delay(r *wire.Routed, ptr *pointers.Pointer) {
	h.held = append(h.held, heldWithdrawal{r, ptr})
}

// release sends the delayed acknowledgements for the pointer of server to the object key.
func (h *holder) release(e env.Env, key pointers.Key, server idspace.ID) {
	var settled []heldWithdrawal
	h.held = slices.DeleteFunc(h.held, func(w heldWithdrawal) bool {
		is := w.pointer.Key() == key && w.pointer.Server.ID == server
		if is {
			settled = append(settled, w)
		}
		return is
	})
	for _, w := range settled {
		h.acknowledge(e, w.request, w.pointer.Sequence())
	}
}
