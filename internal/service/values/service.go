package values

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-log/v2"
	record "github.com/libp2p/go-libp2p-record"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

var logger = log.Logger("tapestry/pub")

// A Service reads and writes values at their roots, and stores values on behalf of other nodes. It
// is safe for concurrent use.
type Service struct {
	cfg     Config
	node    Node
	group   *job.Group
	store   *Store
	offline *Store // the values of PutLocal, which are not replicated

	writers  *writers
	pages    *pageCache
	catchUp  catchUp
	replicas replicas

	accepting sync.RWMutex // read-locked while a value from another node is being stored
	leaving   bool         // guarded by accepting
}

// Config configures a Service.
type Config struct {
	Network   string                     // name of the overlay, for logging
	Self      idspace.ID                 // this node's ID
	Datastore datastore.Batching         // nil disables persistence
	Prefix    string                     // precedes the names of the Service's datastore keys
	Validator record.NamespacedValidator // its entry for MergeSpace, if any, must be a Merges
	Ready     <-chan struct{}            // closed when the node becomes an active member
	// HadNeighbors reports whether the node had neighbors before it was restarted.
	HadNeighbors func() bool
}

// Node is a Service's access to the overlay.
type Node interface {
	// Salted returns the salted keys of key. The root of each salted key stores the value.
	Salted(key string) []idspace.ID
	// Roles returns this node's role for each salted key, with up to the given number of successors.
	Roles(keys []idspace.ID, successors int) []Role
	// Neighbors returns the nodes in this node's routing tables.
	Neighbors() []idspace.ID
	// MayBeCutOff reports whether this node has lost most of its neighbors within the last d.
	MayBeCutOff(d time.Duration) bool
	// QueryRoot sends a request to the root of a salted key, and returns the reply.
	QueryRoot(ctx context.Context, at idspace.ID, request *wire.ValueRequest) (*wire.ValueReply, error)
	// QueryNode sends a request to a specific node, and returns the reply.
	QueryNode(ctx context.Context, to idspace.ID, request *wire.ValueRequest) (*wire.ValueReply, error)
	// Busy reports whether an error means that this node or a peer is overloaded.
	Busy(error) bool
	// Gone reports whether an error of QueryNode means that the node is not in the overlay.
	Gone(error) bool
	// Refused reports whether an error is the receiver's answer, and not a failure to reach it.
	Refused(error) bool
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

// OpenService returns a Service with the state that an earlier run has persisted. It does not call
// n.
func OpenService(ctx context.Context, n Node, cfg Config) (s *Service, err error) {
	s = &Service{
		cfg: cfg, node: n, group: job.NewGroup(), pages: newPageCache(),
		writers: newWriters(cfg.Datastore, cfg.Prefix+"writers"), replicas: newReplicas(),
	}
	if s.store, err = Open(ctx, cfg.Datastore, cfg.Prefix+"values", cfg.Validator, DefaultLimits); err != nil {
		return nil, err
	}
	if s.offline, err = Open(ctx, cfg.Datastore, cfg.Prefix+"offline-values", cfg.Validator, DefaultLimits); err != nil {
		return nil, err
	}
	return s, nil
}

// Start starts the background work.
func (s *Service) Start() {
	s.group.Go(func() {
		select {
		case <-s.cfg.Ready:
			s.replicate(s.group.Context())
		case <-s.group.Done():
		}
	})
	s.group.Go(func() { s.writers.expire(s.group.Context()) })
}

// Joined reports that the node has become a member or a client, which it does again when it changes
// its mode. Joined does not block.
func (s *Service) Joined() {
	s.catchUp.start(time.Now())
	s.NeighborsChanged(true)
}

// Stop aborts running queries and waits for the background work.
func (s *Service) Stop() { s.group.Stop() }

// Validator returns the validators for the keys' namespaces.
func (s *Service) Validator() record.NamespacedValidator { return s.cfg.Validator }

// Stats returns the number of stored values and their size in bytes.
func (s *Service) Stats() (values, bytes int) {
	values, bytes = s.store.Stats()
	moreValues, moreBytes := s.offline.Stats()
	return values + moreValues, bytes + moreBytes
}

// Local returns the best value of key that this node stores. It is empty if there is none.
func (s *Service) Local(key string) Value {
	v, _ := s.store.Value(key, time.Now())
	if own, ok := s.offline.Value(key, time.Now()); ok && s.store.Better(key, own.Bytes, v.Bytes) {
		return own
	}
	return v
}

// PutLocal stores a value on this node only. It returns ErrOutdated if the node has a better one.
func (s *Service) PutLocal(ctx context.Context, key string, value []byte) error {
	if v := s.Local(key); s.store.Better(key, v.Bytes, value) {
		return ErrOutdated
	}
	v, err := s.offline.Put(ctx, key, Offer{Bytes: value, Put: time.Now()}, time.Now())
	if err == nil && string(v.Bytes) != string(value) {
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

// copyRequest returns the request that stores a copy of v, a value that has been accepted before.
func copyRequest(key string, v Value) *wire.ValueRequest {
	return &wire.ValueRequest{Key: []byte(key), Value: v.Bytes, AgeS: age(v), Exempt: true}
}
