package records

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var logger = logging.Logger("tapestry/net")

// MaxSavedNeighbors is the maximum number of neighbors that are persisted across a restart.
const MaxSavedNeighbors = 32

// Keys in the datastore, below /tapestry/NETWORK/NODE.
var (
	generationKey = datastore.NewKey("generation")      // last used generation; 8 bytes, big-endian
	neighborsKey  = datastore.NewKey("neighbors")       // a wire.Records message
	staleKey      = datastore.NewKey("stale-neighbors") // concatenated IDs; optional
)

// ErrDatastore wraps errors from reading or writing the datastore.
var ErrDatastore = errors.New("datastore")

// Store persists a node's generation and some of its neighbors across restarts. Without a datastore
// it only remembers the generations used within this process.
type Store struct {
	store datastore.Datastore // nil if the node has no datastore
	key   string              // network and node ID
}

// NewStore returns the store of node self in a network. The datastore may be nil.
func NewStore(store datastore.Datastore, network string, self idspace.ID) *Store {
	m := &Store{key: network + "/" + self.String()}
	if store != nil {
		m.store = namespace.Wrap(store, datastore.NewKey("/tapestry/"+m.key))
	}
	return m
}

// generations holds the last generation of every node in this process. Generations are normally
// Unix seconds, so without this map a node that restarts within a second would reuse one.
var generations = struct {
	sync.Mutex
	last map[string]uint64
}{last: map[string]uint64{}}

// NextGeneration returns a generation that exceeds above and all earlier generations, and is at
// least now in Unix seconds. It persists the generation before returning it, unless the datastore
// defers the write. In that case it ensures that the next run picks another generation.
func (m *Store) NextGeneration(ctx context.Context, now time.Time, above uint64) (uint64, error) {
	next, wait, err := m.reserveGeneration(ctx, now, above)
	if err != nil {
		return 0, fmt.Errorf("%w: generation: %w", ErrDatastore, err)
	}
	if wait > 0 {
		job.Sleep(ctx, wait)
	}
	return next, nil
}

// A generation that is not persisted is used only after the clock has passed it. If it is more than
// maxGenerationLead seconds ahead, up to maxGenerationSkip generations are skipped at random
// instead: peers notify a node whose generation is too low, but not one that repeats it.
const (
	maxGenerationLead = 3
	maxGenerationSkip = 1 << 16
)

// reserveGeneration returns the next generation, and how long to wait before using it.
func (m *Store) reserveGeneration(ctx context.Context, now time.Time, above uint64) (next uint64, wait time.Duration, err error) {
	generations.Lock()
	defer generations.Unlock()
	last, err := m.lastGeneration(ctx)
	if err != nil {
		return 0, 0, err
	}
	next = max(uint64(now.Unix()), last+1, generations.last[m.key]+1, above+1)
	err = m.put(ctx, generationKey, binary.BigEndian.AppendUint64(nil, next))
	if err != nil {
		if next <= uint64(now.Unix())+maxGenerationLead {
			wait = time.Unix(int64(next)+1, 0).Sub(now)
		} else {
			next += 1 + rand.Uint64N(maxGenerationSkip)
		}
		err = m.put(job.Deferrable(ctx), generationKey, binary.BigEndian.AppendUint64(nil, next))
	}
	if err == nil {
		generations.last[m.key] = next
	}
	return next, wait, err
}

func (m *Store) lastGeneration(ctx context.Context) (uint64, error) {
	b, err := m.get(ctx, generationKey)
	if err != nil || b == nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("%d bytes, want 8", len(b))
	}
	return binary.BigEndian.Uint64(b), nil
}

// LoadNeighbors verifies the saved neighbor records, adds them to the address book of v and returns
// the neighbors' IDs. Invalid records are logged and skipped.
func (m *Store) LoadNeighbors(ctx context.Context, v *Verifier) (ids []idspace.ID, err error) {
	saved, err := m.Neighbors(ctx)
	if err != nil {
		return nil, err
	}
	for _, r := range saved {
		if err := v.Verify(ctx, r, nil); err != nil {
			logger.Warnw("skipping a saved neighbor with an invalid record", "error", err)
			continue
		}
		rec, err := r.Node()
		if err != nil || rec.ID() == v.book.self {
			continue
		}
		ids = append(ids, rec.ID())
		if !v.book.Contains(rec.ID()) {
			// The saved certificate is no longer valid. Keep the neighbor dialable as a seed: it may
			// present a new certificate in its hello.
			v.book.AddSeed(peer.AddrInfo{ID: peer.ID(rec.Peer), Addrs: AddrsOf(rec)})
		}
	}
	return ids, nil
}

// Neighbors returns the saved neighbor records, unverified.
func (m *Store) Neighbors(ctx context.Context) ([]*wire.SignedRecord, error) {
	b, err := m.get(ctx, neighborsKey)
	if err != nil {
		return nil, err
	}
	all := new(wire.Records)
	if err := proto.Unmarshal(b, all); err != nil {
		return nil, fmt.Errorf("saved neighbors: %w", err)
	}
	return all.Records[:min(len(all.Records), MaxSavedNeighbors)], nil
}

// SaveNeighbors replaces the saved neighbor records.
func (m *Store) SaveNeighbors(ctx context.Context, records []*wire.SignedRecord) error {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(&wire.Records{Records: records})
	if err != nil {
		return err
	}
	return m.put(ctx, neighborsKey, b)
}

// LoadStale returns the saved neighbors that the last run had stopped expecting.
func (m *Store) LoadStale(ctx context.Context) ([]idspace.ID, error) {
	b, err := m.get(ctx, staleKey)
	if len(b)%idspace.Size != 0 {
		return nil, fmt.Errorf("stale neighbors: %d bytes, want a multiple of %d", len(b), idspace.Size)
	}
	return wire.IDs(b), err
}

// SaveStale replaces what LoadStale returns.
func (m *Store) SaveStale(ctx context.Context, ids []idspace.ID) error {
	return m.put(ctx, staleKey, wire.PackIDs(ids))
}

// get returns the value of k, or nil if there is none.
func (m *Store) get(ctx context.Context, k datastore.Key) ([]byte, error) {
	if m.store == nil {
		return nil, nil
	}
	b, err := m.store.Get(ctx, k)
	if errors.Is(err, datastore.ErrNotFound) {
		return nil, nil
	}
	return b, err
}

func (m *Store) put(ctx context.Context, k datastore.Key, b []byte) error {
	if m.store == nil {
		return nil
	}
	return errors.Join(m.store.Put(ctx, k, b), m.store.Sync(ctx, k))
}
