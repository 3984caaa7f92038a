package register

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A claim is the value of a register that is used for leader election.
type claim struct {
	Leader idspace.ID `json:"leader"` // zero if there is no leader
	Fence  uint64     `json:"fence"`  // fencing token, incremented by each new leader
	// Beat holds the leader's term in milliseconds in its high half, and in its low half a number that
	// each renewal increments. The term has no field of its own because parseClaim rejects unknown
	// fields. A stored claim may have a term of 0.
	Beat uint64 `json:"beat"`
}

// MaxTerm is the longest term that a claim can hold.
const MaxTerm = math.MaxUint32 * time.Millisecond

func beatOf(term time.Duration, renewal uint32) uint64 {
	return uint64((term+time.Millisecond-1)/time.Millisecond)<<32 | uint64(renewal)
}

// term returns the leader's term, or 0 if it is unknown.
func (c claim) term() time.Duration { return time.Duration(c.Beat>>32) * time.Millisecond }

func parseClaim(value []byte) (c claim, err error) {
	if len(value) == 0 {
		return c, nil
	}
	d := json.NewDecoder(bytes.NewReader(value))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil || c.Fence == 0 {
		return claim{}, errors.New("the register holds another value: use a dedicated register for leader election")
	}
	return c, nil
}

// NamesLeader reports whether value belongs to a register that is used for leader election.
func NamesLeader(value []byte) bool {
	c, _ := parseClaim(value) // Another value yields no fence.
	return c.Fence > 0
}

// observedClaim is the claim that a proposer has read last, and since when it has seen it.
type observedClaim struct {
	mu    sync.Mutex
	claim claim
	since time.Time
}

// readClaim returns the current claim, and for how long this proposer has seen it unchanged. A
// claim that is unchanged for its term has expired.
func (r *Register) readClaim(ctx context.Context) (c claim, unchanged time.Duration, err error) {
	began := time.Now()
	s, err := r.Read(ctx)
	if err != nil {
		return c, 0, err
	}
	if c, err = parseClaim(s.Value); err != nil {
		return c, 0, err
	}
	o := &r.observed
	o.mu.Lock()
	defer o.mu.Unlock()
	if c != o.claim || o.since.IsZero() {
		o.claim, o.since = c, time.Now()
	}
	return c, max(0, began.Sub(o.since)), nil
}

// Leader returns the holder of the lease and its fencing token. The ID is zero if there is no
// claim, or if this proposer has seen it expire.
func (r *Register) Leader(ctx context.Context) (leader idspace.ID, fence uint64, err error) {
	c, unchanged, err := r.readClaim(ctx)
	if err != nil || (c.term() > 0 && unchanged >= c.term()) {
		return idspace.ID{}, 0, err
	}
	return c.Leader, c.Fence, nil
}
