package values

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ipfs/go-log/v2"
	record "github.com/libp2p/go-libp2p-record"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var logger = log.Logger("tapestry/pub")

// The parts of a node's data in the datastore that hold values.
const (
	Part        = "values"
	OfflinePart = "offline-values"
)

// A Service reads and writes values at their roots, and stores values on behalf of other nodes. It
// is safe for concurrent use.
type Service struct {
	node      *overlay.Node
	validator record.NamespacedValidator
	weighers  sync.Map // see SetWeigher
	group     *job.Group
	store     *Store
	offline   *Store // the values of putLocal, which are not replicated

	writers  *writers
	pages    *pageCache
	catchUp  catchUp
	replicas replicas
	leaving  atomic.Bool // HandOver has begun
}

// A Role describes this node's responsibility for a salted key.
type Role struct {
	Root bool
	// Peers are the nodes that take over if this node is the root and fails. Otherwise it is the next
	// hop toward the root.
	Peers []Peer
}

// A Peer identifies one run of a node. It includes the generation, because a restarted node may
// have lost its values.
type Peer struct {
	ID         idspace.ID
	Generation uint64
}

// OpenService returns a Service with the state that an earlier run has persisted. It accepts merged
// values, and those of the validator's namespaces.
func OpenService(ctx context.Context, n *overlay.Node, validator record.NamespacedValidator) (s *Service, err error) {
	s = &Service{
		node: n, validator: maps.Clone(validator), group: job.NewGroup(), pages: newPageCache(),
		writers: newWriters(n.Store, n.StoreKey("writers")), replicas: newReplicas(),
	}
	s.validator[MergeSpace] = Merges{Of: s.mergerOf, Weight: s.weight}
	s.store, err = Open(ctx, n.Store, n.StoreKey(Part), s.validator, DefaultLimits)
	if err == nil {
		s.offline, err = Open(ctx, n.Store, n.StoreKey(OfflinePart), s.validator, DefaultLimits)
	}
	return s, overlay.DatastoreError(err)
}

// mergerOf returns the merge function of app, or nil. Before the start, only counters have one.
func (s *Service) mergerOf(app string) func([][]byte) ([]byte, error) {
	if s.node.P2P != nil {
		return s.node.MergerOf(app)
	}
	if app != counterApp {
		return nil
	}
	return func(pair [][]byte) ([]byte, error) { return mergeCounters(pair[0], pair[1]) }
}

// Adopt copies the values of another identity, whose datastore keys begin with prefix. It fails if
// it cannot take all of them. It must be called before the node starts.
func (s *Service) Adopt(ctx context.Context, prefix string) error {
	return errors.Join(s.store.adopt(ctx, s.node.Store, prefix+Part), s.offline.adopt(ctx, s.node.Store, prefix+OfflinePart))
}

// Start registers the handlers and starts the background work.
func (s *Service) Start() {
	s.node.HandleFunc(valueApp, s.handle)
	s.SetWeigher(counterApp, func([]byte) int { return 0 }) // The limit on writers bounds a counter.
	s.node.HandleMerge(counterApp, mergeCounters)
	s.node.GoWhenReady(s.group, s.replicate)
	s.group.Spawn(s.writers.expire)
}

// Joined reports that the node has become a member or a client, which it does again when it changes
// its mode. Joined does not block.
func (s *Service) Joined() {
	s.catchUp.start(time.Now())
	s.NeighborsChanged(true)
}

// Stop aborts running queries and waits for the background work.
func (s *Service) Stop() { s.group.Stop() }

// Stats returns the number of stored values and their size in bytes.
func (s *Service) Stats() (values, bytes int) {
	values, bytes = s.store.Stats()
	moreValues, moreBytes := s.offline.Stats()
	return values + moreValues, bytes + moreBytes
}

// Local returns the best value of key that this node stores. It is empty if there is none.
func (s *Service) Local(key string) Value {
	v, _ := s.store.Value(key, time.Now())
	if own, ok := s.offline.Value(key, time.Now()); ok && s.store.Better(key, own, v) {
		return own
	}
	return v
}

// putLocal stores a value on this node only. It returns ErrOutdated if the node has a better one.
func (s *Service) putLocal(ctx context.Context, key string, value []byte) error {
	old := s.Local(key)
	version := nextVersion(old.Version)
	if s.store.Better(key, old, Value{Bytes: value, Version: version}) {
		return ErrOutdated
	}
	v, err := s.offline.Put(ctx, key, Offer{Bytes: value, Put: time.Now(), Version: version}, time.Now())
	if err == nil && s.store.rank(key, value, v.Bytes) < 0 {
		return ErrOutdated
	}
	return err
}

// errLeaving is the reply of a node that is handing its values over. Its text must not change:
// peers match it in remote errors.
var errLeaving = errors.New("the node is leaving and stores no more values")

// isRemote reports whether err is the error target of another node, which arrives as text.
func isRemote(err, target error) bool {
	return err != nil && strings.Contains(err.Error(), target.Error())
}

// age returns the age of v in seconds. It rounds up, or else nodes that keep copying a value to
// each other would keep it from expiring.
func age(v Value) uint32 { return uint32(max(0, time.Since(v.Put))/time.Second) + 1 }

func putTime(ageS uint32) time.Time { return time.Now().Add(-time.Duration(ageS) * time.Second) }

// valueOf returns the value in a reply.
func valueOf(r *wire.ValueReply) Value {
	return Value{Bytes: r.Value, Put: putTime(r.AgeS), Version: plausible(r.Version)}
}

// copyRequest returns the request that stores a copy of v, a value that has been accepted before.
func copyRequest(key string, v Value) *wire.ValueRequest {
	return &wire.ValueRequest{Key: []byte(key), Value: v.Bytes, AgeS: age(v), Version: v.Version, Exempt: true}
}
