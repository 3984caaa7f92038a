package fanout

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// An inbox remembers the messages that this node has passed to its applications, for as long as
// their senders may retransmit them. With a datastore, it persists each message's key before the
// handler runs, so that a restart does not cause a second delivery. Without one, it refuses the
// retransmissions that an earlier run may have received.
type inbox struct {
	store datastore.Batching // nil disables persistence

	mu       sync.Mutex
	outcomes map[messageKey]outcome
	running  map[messageKey]chan struct{} // closed when the handler has returned
	expiring map[minute][]messageKey
	notes    map[messageKey][]byte // the state of each stream that the next run needs
	since    time.Time             // outcomes has all unexpired messages that were received after this time
}

// A messageKey identifies a message and its sender.
type messageKey uint64

func keyOf(from idspace.ID, id uint64) messageKey {
	// The hash keeps a sender from choosing the key of another sender's message.
	sum := idspace.Hash(binary.BigEndian.AppendUint64(from[:], id))
	return messageKey(binary.BigEndian.Uint64(sum[:]))
}

// keyFor returns the key of a message in memory. The IDs of signed messages can be predicted, so
// one without a signature must not take their keys.
func (in *inbox) keyFor(from idspace.ID, id uint64, signed bool) messageKey {
	key := keyOf(from, id)
	if signed || in.outcomeOf(key) != unseen {
		return key
	}
	return ^key
}

// covers reports whether the inbox has all messages that were sent at time t or later.
func (in *inbox) covers(t time.Time) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return !t.Add(-transitMargin).Before(in.since)
}

// A minute is a Unix time in minutes.
type minute int64

// never is the expiry of notes. Only maxNotes limits them.
const never minute = math.MaxInt64

func minuteOf(t time.Time) minute { return minute(t.Unix() / 60) }

// An outcome is the state of a message in an inbox.
type outcome uint8

const (
	unseen outcome = iota
	running
	handled
	failed // the handler returned an error, or ran before a restart
)

const (
	// dedupMargin is how long a message is remembered after its sender's last retransmission. It
	// covers the time in transit.
	dedupMargin = 2 * time.Minute
	// maxRemembered is the number of messages in an inbox, at about 40 bytes each.
	maxRemembered = 1 << 20
	// maxNotes is the number of notes on streams of either direction.
	maxNotes = 2 * maxStreams
	// transitMargin allows for the time in transit, which the age in a message does not include.
	transitMargin = time.Second
	keyFormat     = "/%d-%x" // the minute of expiry, and the messageKey
)

// sinceKey holds inbox.since in Unix seconds. Every other key names a message, and has no value, or
// a note.
var sinceKey = datastore.NewKey("since")

func storeKey(expires minute, key messageKey) datastore.Key {
	return datastore.RawKey(fmt.Sprintf(keyFormat, expires, key))
}

// openInbox returns an inbox with the messages persisted below prefix. store may be nil.
func openInbox(ctx context.Context, store datastore.Batching, prefix string) (*inbox, error) {
	in := &inbox{
		outcomes: make(map[messageKey]outcome), running: make(map[messageKey]chan struct{}),
		expiring: make(map[minute][]messageKey), notes: make(map[messageKey][]byte), since: time.Now(),
	}
	if store == nil {
		return in, nil
	}
	in.store = namespace.Wrap(store, datastore.NewKey(prefix))
	persisted := false
	byExpiry := query.Query{Orders: []query.Order{query.OrderByKey{}}} // The latest note on a stream counts.
	for e, err := range datastore.QueryIter(ctx, in.store, byExpiry) {
		if err != nil {
			return nil, fmt.Errorf("reading %s: %w", prefix, err)
		}
		var expires minute
		var key messageKey
		if e.Key == sinceKey.String() && len(e.Value) == 8 {
			in.since, persisted = time.Unix(int64(binary.BigEndian.Uint64(e.Value)), 0), true
		} else if _, err := fmt.Sscanf(e.Key, keyFormat, &expires, &key); err == nil && len(e.Value) > 0 {
			if expires != never {
				in.expiring[expires] = append(in.expiring[expires], key)
			}
			in.notes[key] = e.Value
		} else if err == nil {
			in.outcomes[key], in.expiring[expires] = failed, append(in.expiring[expires], key)
		}
	}
	if !persisted {
		in.persistSince(ctx, in.since)
	}
	return in, nil
}

// persistSince saves inbox.since. If that fails at the first start, the next run uses its own start
// time, which is safe.
func (in *inbox) persistSince(ctx context.Context, since time.Time) {
	in.put(ctx, sinceKey, binary.BigEndian.AppendUint64(nil, uint64(since.Unix())))
}

// put writes an entry, unless it is empty, and the records of messages. Some datastores sync each
// write, so they form one batch. A full disk must not stop messages, so a failure is only logged.
func (in *inbox) put(ctx context.Context, k datastore.Key, value []byte, records ...datastore.Key) {
	if in.store == nil {
		return
	}
	ctx = context.WithoutCancel(ctx)
	batch, err := in.store.Batch(ctx)
	if err == nil && len(value) > 0 {
		err = batch.Put(ctx, k, value)
	}
	for i := 0; i < len(records) && err == nil; i++ {
		err = batch.Put(ctx, records[i], nil)
	}
	if err == nil {
		err = errors.Join(batch.Commit(ctx), in.store.Sync(ctx, datastore.NewKey("/")))
	}
	if err != nil {
		logger.Warnw("cannot record received messages; after a restart they may be delivered again", "error", err)
	}
}

// note returns the latest note on a stream. Without one, all its fields are zero.
func (in *inbox) note(key messageKey) *wire.ServersHeader {
	in.mu.Lock()
	defer in.mu.Unlock()
	if saved, err := wire.Unpack(in.notes[key], new(wire.ServersHeader)); err == nil {
		return saved
	}
	return nil
}

// putNote is like put, for a note.
func (in *inbox) putNote(ctx context.Context, key messageKey, value []byte, records ...datastore.Key) {
	if in.store == nil {
		return
	}
	in.mu.Lock()
	in.notes[key] = value
	in.mu.Unlock()
	in.put(ctx, storeKey(never, key), value, records...)
}

// ErrMaybeDuplicate is the reply of a server that cannot tell whether it has received a message
// before. Its text must not change: peers match it in remote errors.
var ErrMaybeDuplicate = errors.New("the message may have been delivered before a restart")

// begin registers a message that is remembered until expires. If the message is new, the caller
// must handle it and call end. done is closed when the handler has returned, or nil if it already
// has. firstSent is when a copy that may have been delivered was sent; it is zero if there is none.
func (in *inbox) begin(key messageKey, firstSent time.Time, expires minute) (isNew bool, done <-chan struct{}, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch {
	case in.outcomes[key] != unseen:
		return false, in.running[key], nil
	case !firstSent.IsZero() && firstSent.Add(-transitMargin).Before(in.since):
		return false, nil, ErrMaybeDuplicate
	}
	in.outcomes[key], in.running[key] = running, make(chan struct{})
	in.expiring[expires] = append(in.expiring[expires], key)
	return true, in.running[key], nil
}

// end records the outcome of a message's handler.
func (in *inbox) end(key messageKey, o outcome) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.outcomes[key] == running { // Otherwise the message has expired meanwhile.
		in.outcomes[key] = o
	}
	if done := in.running[key]; done != nil {
		close(done)
		delete(in.running, key)
	}
}

func (in *inbox) outcomeOf(key messageKey) outcome {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.outcomes[key]
}

// isFull reports whether sweep must run ahead of its schedule.
func (in *inbox) isFull() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.outcomes) >= maxRemembered
}

// sweep forgets the messages that have expired, and further ones if the inbox is full.
func (in *inbox) sweep(ctx context.Context) {
	forgotten, early := in.forget(time.Now())
	if early {
		in.persistSince(ctx, time.Now())
	}
	if in.store == nil || len(forgotten) == 0 {
		return
	}
	batch, err := in.store.Batch(ctx)
	for expires, keys := range forgotten {
		for i := 0; i < len(keys) && err == nil; i++ {
			err = errors.Join(batch.Delete(ctx, storeKey(expires, keys[i])), batch.Delete(ctx, storeKey(expires, ^keys[i]))) // See keyFor.
		}
	}
	if err == nil {
		err = batch.Commit(ctx)
	}
	if err != nil && ctx.Err() == nil {
		logger.Warnw("cannot delete the records of received messages", "error", err)
	}
}

// forget is the part of sweep that changes memory. early reports whether unexpired messages are
// among the forgotten ones.
func (in *inbox) forget(now time.Time) (forgotten map[minute][]messageKey, early bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	forgotten = make(map[minute][]messageKey)
	for _, expires := range slices.Sorted(maps.Keys(in.expiring)) {
		if expires >= minuteOf(now) {
			if len(in.outcomes) < maxRemembered {
				break
			}
			in.since, early = now, true
		}
		forgotten[expires] = in.expiring[expires]
		delete(in.expiring, expires)
		for _, key := range forgotten[expires] {
			delete(in.outcomes, key)
		}
	}
	for key := range in.notes { // A stream that is in use writes its note again.
		if len(in.notes) <= maxNotes {
			break
		}
		delete(in.notes, key)
		forgotten[never] = append(forgotten[never], key)
	}
	if len(in.outcomes) == 0 && len(forgotten) > 0 {
		in.outcomes = make(map[messageKey]outcome) // A map does not shrink by itself.
	}
	return forgotten, early
}
