package register

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/namespace"
	"github.com/ipfs/go-datastore/query"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A member that has lost its datastore cannot tell a register that it has voted on from a new one.
// So each member leaves a vote log, the signed list of its registers, with its ring neighbors.
// These nodes, its log holders, are the same after a restart, because they depend only on the
// member's ID.

// A voteLog lists the registers on which a node has voted. It is a libp2p record.
type voteLog struct {
	network   string
	registers []uint64 // hashes of the names, sorted
}

// maxLogged is the number of registers in a vote log. It leaves room for those of lost datastores.
const maxLogged = 7000

func hashName(name string) uint64 {
	h := idspace.Hash([]byte(name))
	return binary.BigEndian.Uint64(h[:])
}

// Domain implements record.Record.
func (l *voteLog) Domain() string { return "tapestry-votes/" + l.network }

// Codec implements record.Record.
func (*voteLog) Codec() []byte { return []byte("/tapestry/votes") }

// MarshalRecord implements record.Record.
func (l *voteLog) MarshalRecord() ([]byte, error) {
	return binary.Append(nil, binary.BigEndian, l.registers)
}

// UnmarshalRecord implements record.Record.
func (l *voteLog) UnmarshalRecord(b []byte) error {
	if len(b)%8 != 0 || len(b) > 8*maxLogged {
		return fmt.Errorf("vote log of %d bytes", len(b))
	}
	l.registers = make([]uint64, len(b)/8)
	_, err := binary.Decode(b, binary.BigEndian, l.registers)
	slices.Sort(l.registers)
	return err
}

// openLog verifies a signed vote log, and returns its signer and its registers.
func openLog(network string, signed []byte) (peer.ID, []uint64, error) {
	l := &voteLog{network: network}
	envelope, err := record.ConsumeTypedEnvelope(signed, l)
	if err != nil {
		return "", nil, err
	}
	signer, err := peer.IDFromPublicKey(envelope.PublicKey)
	return signer, l.registers, err
}

// includes reports whether the sorted list all contains every element of some.
func includes(all, some []uint64) bool {
	return !slices.ContainsFunc(some, func(h uint64) bool {
		_, ok := slices.BinarySearch(all, h)
		return !ok
	})
}

// A LogStore keeps the vote logs of this node's neighbors. It is safe for concurrent use.
type LogStore struct {
	network    string
	isNeighbor func(peer.ID) bool
	store      datastore.Datastore // nil disables persistence

	turn  job.Mutex // held while a log is replaced
	mu    sync.Mutex
	logs  map[peer.ID]storedLog
	order []peer.ID // the keys of logs, oldest first; guarded by turn
}

type storedLog struct {
	signed    []byte
	registers []uint64
}

// maxStoredLogs is the number of nodes whose logs a LogStore keeps.
const maxStoredLogs = 256

// openLogStore returns a LogStore with the logs persisted below prefix. store may be nil.
// isNeighbor reports whether a peer is this node or has a link to it.
func openLogStore(ctx context.Context, store datastore.Batching, prefix, network string, isNeighbor func(peer.ID) bool) (*LogStore, error) {
	s := &LogStore{network: network, isNeighbor: isNeighbor, turn: job.NewMutex(), logs: make(map[peer.ID]storedLog)}
	if store == nil {
		return s, nil
	}
	s.store = namespace.Wrap(store, datastore.NewKey(prefix))
	for e, err := range datastore.QueryIter(ctx, s.store, query.Query{}) {
		if err != nil {
			return nil, fmt.Errorf("reading %s: %w", prefix, err)
		}
		if signer, registers, err := openLog(network, e.Value); err == nil {
			s.logs[signer], s.order = storedLog{e.Value, registers}, append(s.order, signer)
		}
	}
	return s, nil
}

func (s *LogStore) logOf(p peer.ID) storedLog {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.logs[p]
}

// Exchange keeps a signed vote log. If the signer's earlier log has registers that the new one
// lacks, Exchange keeps and returns the earlier one instead. Without persist, the log is kept
// only in memory.
func (s *LogStore) Exchange(ctx context.Context, signed []byte, persist bool) (earlier []byte, err error) {
	signer, registers, err := openLog(s.network, signed)
	if err != nil {
		return nil, err
	}
	if err := s.turn.LockContext(ctx); err != nil {
		return nil, err
	}
	defer s.turn.Unlock()
	old := s.logOf(signer)
	switch {
	case !includes(registers, old.registers):
		return old.signed, nil
	case includes(old.registers, registers):
		return nil, nil
	case !s.isNeighbor(signer):
		return nil, errors.New("vote log of a node that is no neighbor")
	}
	if old.signed == nil {
		s.makeRoom(ctx)
		s.order = append(s.order, signer)
	}
	s.mu.Lock()
	s.logs[signer] = storedLog{slices.Clone(signed), registers}
	s.mu.Unlock()
	if s.store != nil && persist {
		k := datastore.NewKey(signer.String())
		if err := errors.Join(s.store.Put(ctx, k, signed), s.store.Sync(ctx, k)); err != nil {
			logger.Warnw("cannot persist a neighbor's vote log", "error", err) // It still serves until a restart.
		}
	}
	return nil, nil
}

// makeRoom evicts the oldest log if the store is full. It spares the logs of neighbors.
func (s *LogStore) makeRoom(ctx context.Context) {
	if len(s.order) < maxStoredLogs {
		return
	}
	i := max(0, slices.IndexFunc(s.order, func(p peer.ID) bool { return !s.isNeighbor(p) }))
	evicted := s.order[i]
	s.order = slices.Delete(s.order, i, i+1)
	s.mu.Lock()
	delete(s.logs, evicted)
	s.mu.Unlock()
	if s.store != nil {
		_ = s.store.Delete(ctx, datastore.NewKey(evicted.String())) // At worst it is evicted again.
	}
}
