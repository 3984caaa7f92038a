package register

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// witnessTimeout bounds an exchange with a witness.
	witnessTimeout = 5 * time.Second
	// witnessWait is how long a first vote waits for the witnesses.
	witnessWait = time.Second
	// witnessRetryInterval is the time between attempts to reach a witness.
	witnessRetryInterval = 5 * time.Second
)

// votes is a member's own vote log, which it keeps in sync with its witnesses (see witness.go).
type votes struct {
	cfg   *MemberConfig
	node  Node
	group *job.Group
	wake  job.Signal

	mu        sync.Mutex
	registers map[uint64]bool // hashes of the names; only grows
	witnesses map[idspace.ID]*witnessState
}

// witnessState is what a member knows about one witness.
type witnessState struct {
	asked    bool          // the witness has answered in this run, so its log has been merged
	has      int           // size of the log that the witness has
	exchange chan struct{} // not nil during an exchange, and closed at its end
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
	for _, h := range registers {
		if len(v.registers) < maxLogged {
			v.registers[h] = true
		}
	}
	return len(v.registers) > before
}

// neighborChanged makes the member send its log to a neighbor again, which may have restarted.
func (v *votes) neighborChanged(id idspace.ID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if w := v.witnesses[id]; w != nil {
		w.has = 0
	}
	if len(v.registers) > 0 {
		v.wake.Notify()
	}
}

var errNoWitnesses = errors.New("too few neighbors have confirmed that this node has not voted on the register before")

// includes reports whether this node has voted on the named register, with this or an earlier
// datastore. It first asks the witnesses that it has not asked in this run.
func (v *votes) includes(ctx context.Context, name string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, witnessWait)
	defer cancel()
	select {
	case <-v.cfg.Ready:
	case <-ctx.Done():
		return false, errNoWitnesses
	}
	live, suspects := v.node.Witnesses()
	for _, done := range v.startExchanges(live, func(w *witnessState) bool { return !w.asked }) {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.registers[hashName(name)] {
		return true, nil
	}
	asked := 0
	for _, id := range live {
		if w := v.witnesses[id]; w != nil && w.asked {
			asked++
		}
	}
	if 2*asked < len(live) || asked == 0 && suspects > 0 {
		return false, errNoWitnesses
	}
	return false, nil
}

// run sends the log to the witnesses that lack a part of it, until ctx is done.
func (v *votes) run(ctx context.Context) {
	for {
		var retry <-chan time.Time
		live, suspects := v.node.Witnesses()
		if len(v.startExchanges(live, func(w *witnessState) bool { return w.has < len(v.registers) })) > 0 || suspects > 0 {
			retry = time.After(witnessRetryInterval)
		}
		select {
		case <-v.wake:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// startExchanges starts an exchange with each of the witnesses that needs one, unless one is
// running. It returns the channels that are closed when those exchanges end.
func (v *votes) startExchanges(witnesses []idspace.ID, needs func(*witnessState) bool) (done []chan struct{}) {
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.witnesses, func(id idspace.ID, _ *witnessState) bool { return !slices.Contains(witnesses, id) })
	for _, id := range witnesses {
		w := v.witnesses[id]
		if w == nil {
			w = new(witnessState)
			v.witnesses[id] = w
		}
		if !needs(w) {
			continue
		}
		if w.exchange == nil {
			w.exchange = make(chan struct{})
			v.group.Go(func() { v.exchange(id, w) })
		}
		done = append(done, w.exchange)
	}
	return done
}

// exchange sends the log to one witness, and merges the earlier log that the witness returns.
func (v *votes) exchange(id idspace.ID, w *witnessState) {
	ctx, cancel := context.WithTimeout(v.group.Context(), witnessTimeout)
	defer cancel()
	signed, size, err := v.sign()
	var earlier []byte
	if err == nil {
		earlier, err = v.node.AskWitness(ctx, id, signed)
	}
	if err == nil && v.mergeSigned(earlier) {
		// This node has lost registers. It must remember that, even if its neighbors forget.
		if signed, _, err := v.sign(); err == nil {
			_, _ = v.cfg.Witness.Exchange(ctx, signed) // cannot fail for this node's own log
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	close(w.exchange)
	w.exchange = nil
	if err == nil {
		w.asked, w.has = true, size
		if size < len(v.registers) {
			v.wake.Notify()
		}
	}
}

// mergeSigned is like merge for a signed log. It ignores any that this node has not signed.
func (v *votes) mergeSigned(signed []byte) (grown bool) {
	signer, registers, err := openLog(v.cfg.Network, signed)
	return err == nil && signer.MatchesPrivateKey(v.cfg.Key) && v.merge(registers)
}

// sign returns the signed log, and the number of its registers.
func (v *votes) sign() (signed []byte, size int, err error) {
	v.mu.Lock()
	l := &voteLog{v.cfg.Network, slices.Sorted(maps.Keys(v.registers))}
	v.mu.Unlock()
	envelope, err := record.Seal(l, v.cfg.Key)
	if err != nil {
		return nil, 0, err
	}
	signed, err = envelope.Marshal()
	return signed, len(l.registers), err
}

// restore fills the log from the registers in the datastore and from this node's own witness.
func (v *votes) restore(names []string) error {
	self, err := peer.IDFromPrivateKey(v.cfg.Key)
	if err != nil {
		return err
	}
	for _, name := range names {
		v.add(name)
	}
	v.merge(v.cfg.Witness.logOf(self).registers)
	return nil
}
