package register

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/record"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// exchangeTimeout bounds an exchange with a holder.
	exchangeTimeout = 5 * time.Second
	// firstVoteTimeout is how long a first vote waits for the join, and for holders that it does not
	// need.
	firstVoteTimeout = time.Second
	// exchangeRetryInterval is the time between attempts to reach a holder.
	exchangeRetryInterval = 5 * time.Second
)

// votes is a member's own vote log, which it keeps in sync with its holders (see log_store.go).
type votes struct {
	service *Service
	group   *job.Group
	wake    job.Signal
	first   *firstLogs

	mu        sync.Mutex
	registers map[uint64]bool // hashes of the names; only grows
	holders   map[idspace.ID]*holderState
}

// holderState is what a member knows about one holder.
type holderState struct {
	responded bool          // the holder has responded in this run, so its log has been merged
	asked     bool          // the holder has been asked for its own log
	has       int           // size of the log that the holder has
	exchange  chan struct{} // not nil during an exchange, and closed at its end
}

// add records a vote on the named register.
func (v *votes) add(name string) {
	v.merge([]uint64{hashName(name)})
	v.wake.Notify()
}

// merge adds registers to the log, and reports whether it has grown.
func (v *votes) merge(registers []uint64) (grown bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	before := len(v.registers)
	for _, hash := range registers {
		if len(v.registers) < maxLogged {
			v.registers[hash] = true
		}
	}
	return len(v.registers) > before
}

// neighborChanged makes the member send its log to a neighbor again, which may have restarted.
func (v *votes) neighborChanged(id idspace.ID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if h := v.holders[id]; h != nil {
		h.has, h.asked = 0, false
	}
	v.wake.Notify()
}

var errNoHolders = errors.New("too few neighbors have confirmed that this node has not voted on the register before")

// includes reports whether this node has voted on the named register, with this or an earlier
// datastore. It first queries the holders that have not responded in this run.
func (v *votes) includes(ctx context.Context, name string) (bool, error) {
	brief, cancel := context.WithTimeout(ctx, firstVoteTimeout)
	defer cancel()
	select {
	case <-v.service.node.Ready():
	case <-brief.Done():
		return false, errNoHolders
	}
	live, suspects := v.service.logHolders()
	for _, done := range v.startExchanges(live, func(h *holderState) bool { return !h.responded }) {
		select {
		case <-done:
		case <-brief.Done():
		}
		if !v.haveEnoughResponded(live, suspects) {
			select {
			case <-done:
			case <-ctx.Done():
			}
		}
	}
	// During an outage, neither the holders nor the register's other members need be reachable.
	isConfirmed := v.haveEnoughResponded(live, suspects) && !v.service.node.P2P.CutOff()
	v.mu.Lock()
	defer v.mu.Unlock()
	voted := v.registers[hashName(name)]
	if !voted && !isConfirmed {
		return false, errNoHolders
	}
	return voted, nil
}

// haveEnoughResponded reports whether the logs of half of the live holders have been merged.
func (v *votes) haveEnoughResponded(live []idspace.ID, suspects int) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	responded := 0
	for _, id := range live {
		if h := v.holders[id]; h != nil && h.responded {
			responded++
		}
	}
	return 2*responded >= len(live) && (responded > 0 || suspects == 0)
}

// run sends the log to the holders that lack a part of it, until ctx is done.
func (v *votes) run(ctx context.Context) {
	for {
		var retry <-chan time.Time
		live, suspects := v.service.logHolders()
		if len(v.startExchanges(live, func(h *holderState) bool { return h.has < len(v.registers) })) > 0 || suspects > 0 {
			retry = time.After(exchangeRetryInterval)
		}
		select {
		case <-v.wake:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// startExchanges starts an exchange with each of the holders that needs one, unless one is
// running. It returns the channels that are closed when those exchanges end.
func (v *votes) startExchanges(holders []idspace.ID, needs func(*holderState) bool) (done []chan struct{}) {
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.holders, func(id idspace.ID, _ *holderState) bool { return !slices.Contains(holders, id) })
	for _, id := range holders {
		h := v.holders[id]
		if h == nil {
			h = new(holderState)
			v.holders[id] = h
		}
		if !h.asked && v.service.inUse.Load() {
			h.asked = true
			v.group.Go(func() { v.first.request(v.group.Context(), id, holders) })
		}
		if !needs(h) {
			continue
		}
		if h.exchange == nil {
			h.exchange = make(chan struct{})
			v.group.Go(func() { v.exchange(id, h) })
		}
		done = append(done, h.exchange)
	}
	return done
}

// exchange sends the log to one holder, and merges the earlier log that the holder returns.
func (v *votes) exchange(id idspace.ID, h *holderState) {
	ctx, cancel := context.WithTimeout(v.group.Context(), exchangeTimeout)
	defer cancel()
	signed, size, err := v.sign()
	var earlier []byte
	if err == nil {
		earlier, err = v.service.exchangeLog(ctx, id, signed)
	}
	if err == nil && v.mergeSigned(earlier) {
		// This node has lost registers. It must remember that, even if its neighbors forget.
		if signed, _, err := v.sign(); err == nil {
			_, _ = v.service.logs.Exchange(ctx, signed, true) // cannot fail for this node's own log
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	close(h.exchange)
	h.exchange = nil
	if err == nil {
		h.responded, h.has = true, size
		if size < len(v.registers) {
			v.wake.Notify()
		}
	}
}

// mergeSigned is like merge for a signed log. It ignores any that this node has not signed.
func (v *votes) mergeSigned(signed []byte) (grown bool) {
	signer, registers, err := openLog(v.service.node.Network, signed)
	return err == nil && signer.MatchesPrivateKey(v.service.key) && v.merge(registers)
}

func (v *votes) log() *voteLog {
	v.mu.Lock()
	defer v.mu.Unlock()
	return &voteLog{v.service.node.Network, slices.Sorted(maps.Keys(v.registers))}
}

// sign returns the signed log, and the number of its registers.
func (v *votes) sign() (signed []byte, size int, err error) {
	l := v.log()
	envelope, err := record.Seal(l, v.service.key)
	if err != nil {
		return nil, 0, err
	}
	signed, err = envelope.Marshal()
	return signed, len(l.registers), err
}
