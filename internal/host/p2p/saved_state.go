package p2p

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// maxSavedNeighbors is how many neighbors a node saves for the time after a restart.
const maxSavedNeighbors = 32

// Keys in the datastore, below /tapestry/NETWORK/NODE.
var (
	generationKey = datastore.NewKey("generation") // the last one used, 8 bytes, big-endian
	neighborsKey  = datastore.NewKey("neighbors")  // a Records message
)

// ErrDatastore marks errors of reading or writing Config.Store.
var ErrDatastore = errors.New("datastore")

// savedState is what a node remembers of former runs: its generation and some neighbors. Without
// a datastore it only knows the generations of this process.
type savedState struct {
	store datastore.Datastore // nil if the node has none
	key   string              // network and node ID
}

func newSavedState(store datastore.Datastore, network string, self idspace.ID) *savedState {
	m := &savedState{key: network + "/" + self.String()}
	if store != nil {
		m.store = namespace.Wrap(store, datastore.NewKey("/tapestry/"+m.key))
	}
	return m
}

// generations holds the last generation of every node of this process. A node that is started
// twice within a second needs two generations, although they are Unix seconds.
var generations = struct {
	sync.Mutex
	last map[string]uint64
}{last: map[string]uint64{}}

// newGeneration returns a generation that is higher than all former ones and than above. It is
// at least the Unix time in seconds. It is saved before anybody else can see it.
func (m *savedState) newGeneration(ctx context.Context, now time.Time, above uint64) (uint64, error) {
	generations.Lock()
	defer generations.Unlock()
	last, err := m.lastGeneration(ctx)
	if err != nil {
		return 0, fmt.Errorf("%w: generation: %w", ErrDatastore, err)
	}
	next := max(uint64(now.Unix()), last+1, generations.last[m.key]+1, above+1)
	if err := m.put(ctx, generationKey, binary.BigEndian.AppendUint64(nil, next)); err != nil {
		return 0, fmt.Errorf("%w: generation: %w", ErrDatastore, err)
	}
	generations.last[m.key] = next
	return next, nil
}

func (m *savedState) lastGeneration(ctx context.Context) (uint64, error) {
	b, err := m.get(ctx, generationKey)
	if err != nil || b == nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("%d bytes, want 8", len(b))
	}
	return binary.BigEndian.Uint64(b), nil
}

// neighbors returns the saved records of neighbors. The caller has to verify them.
func (m *savedState) neighbors(ctx context.Context) ([]*wire.SignedRecord, error) {
	b, err := m.get(ctx, neighborsKey)
	if err != nil {
		return nil, err
	}
	all := new(wire.Records)
	if err := proto.Unmarshal(b, all); err != nil {
		return nil, fmt.Errorf("remembered neighbors: %w", err)
	}
	return all.Records[:min(len(all.Records), maxSavedNeighbors)], nil
}

// saveNeighbors replaces the saved records. An empty list replaces nothing: a node that has lost
// all its neighbors will need the former ones.
func (m *savedState) saveNeighbors(ctx context.Context, records []*wire.SignedRecord) error {
	if m.store == nil || len(records) == 0 {
		return nil
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(&wire.Records{Records: records})
	if err != nil {
		return err
	}
	return m.put(ctx, neighborsKey, b)
}

// get returns nil if there is no such key.
func (m *savedState) get(ctx context.Context, k datastore.Key) ([]byte, error) {
	if m.store == nil {
		return nil, nil
	}
	b, err := m.store.Get(ctx, k)
	if errors.Is(err, datastore.ErrNotFound) {
		return nil, nil
	}
	return b, err
}

func (m *savedState) put(ctx context.Context, k datastore.Key, b []byte) error {
	if m.store == nil {
		return nil
	}
	return errors.Join(m.store.Put(ctx, k, b), m.store.Sync(ctx, k))
}
