// Package stack assembles the features of one node. It opens and starts them, passes them the
// core's events, and stops them in order (shutdown.go).
package stack

import (
	"context"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-log/v2"
	record "github.com/libp2p/go-libp2p-record"

	"github.com/tapestry-dolr/tapestry/internal/base/formats"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/access"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/feature/fanout"
	"github.com/tapestry-dolr/tapestry/internal/feature/gather"
	"github.com/tapestry-dolr/tapestry/internal/feature/guests"
	"github.com/tapestry-dolr/tapestry/internal/feature/nodes"
	"github.com/tapestry-dolr/tapestry/internal/feature/peers"
	"github.com/tapestry-dolr/tapestry/internal/feature/providers"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/feature/register"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/feature/values"
	"github.com/tapestry-dolr/tapestry/internal/feature/watch"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The loggers for publishing and for routing. GOLOG_LOG_LEVEL sets their levels.
var (
	logger        = log.Logger("tapestry/pub")
	routingLogger = log.Logger("tapestry/rt")
)

// storeFormats lists the format versions of the data that a node keeps in its datastore. The
// journal has a version of its own. Increment a version when older releases cannot read the new
// layout.
var storeFormats = formats.Parts{
	"neighbors": 1, "values": 1, "guests": 1, "registers": 1,
	"offline-values": 1, "writers": 1, "votes": 1, "received": 1, "stores": 1,
}

// Config configures the features.
type Config struct {
	Publisher publisher.Config // Open sets InternalApps and Guests
	Fanout    fanout.Config    // Open sets all but the limits
	Guests    guests.Config
	Access    access.Config // its Store defaults to the datastore
	Validator record.NamespacedValidator
	Private   bool // only admitted nodes can join
	// Overlay tells apart the overlays that have the same network name. It is persisted.
	Overlay string
}

// A Stack holds the features of one node.
type Stack struct {
	Overlay *overlay.Node

	Access    *access.Service
	Endpoint  *endpoint.Endpoint
	Fanout    *fanout.Service
	Gather    *gather.Service
	Guests    *guests.Service
	Nodes     *nodes.Service
	Peers     *peers.Service
	Providers *providers.Service
	Publisher *publisher.Publisher
	Registers *register.Service
	Stores    *stores.Service
	Values    *values.Service
	Watches   *watch.Service

	identity identity // zero without a datastore
}

// Open creates the features and loads their persistent state, before n starts. It starts no
// goroutines, so a failure needs no cleanup. It returns the segments that the core starts with.
func Open(ctx context.Context, n *overlay.Node, cfg Config) (s *Stack, segments []catalog.Contents, err error) {
	ctx = job.Deferrable(ctx) // Opening writes only stamps and copies, and deletes what is obsolete.
	if n.Store != nil {
		// Reject a datastore from a newer release before reading anything else from it.
		if err := checkFormats(ctx, n); err != nil {
			return nil, nil, overlay.DatastoreError(err)
		}
		// The previous run may have ended between a write and its sync.
		if err := n.Store.Sync(ctx, datastore.NewKey(n.StoreKey(""))); err != nil {
			return nil, nil, overlay.DatastoreError(err)
		}
	}
	s = &Stack{Overlay: n, Gather: gather.New(n)}
	cfg.Publisher.InternalApps = []string{overlay.PeerApp, guests.DelegateApp, register.App}
	cfg.Publisher.Guests = cfg.Guests.Enabled()
	cfg.Fanout.Self, cfg.Fanout.Network, cfg.Fanout.Key = n.Self, n.Network, n.Host.Key()
	cfg.Fanout.Neighbors = func() (ids []idspace.ID) {
		n.P2P.Inspect(func(core node.View) { ids = core.LinkedMembers() })
		return ids
	}
	cfg.Fanout.Datastore = n.Store
	cfg.Fanout.Prefix = n.StoreKey("received")
	s.Fanout, err = fanout.Open(ctx, n, cfg.Fanout)
	if err == nil {
		s.Publisher, segments, err = publisher.Open(ctx, n, cfg.Publisher)
	}
	if err == nil {
		s.Registers, err = register.OpenService(ctx, n, s.Publisher)
	}
	if err == nil {
		s.Values, err = values.OpenService(ctx, n, cfg.Validator)
	}
	if err == nil && n.Store != nil {
		err = overlay.DatastoreError(s.openIdentity(ctx, cfg.Overlay))
	}
	if err == nil {
		s.Stores, err = stores.Open(ctx, n, s.Publisher, cfg.Publisher.MaxServed)
	}
	if err == nil {
		s.Guests, err = guests.OpenService(ctx, n, s.Publisher, cfg.Guests)
	}
	if err != nil {
		return nil, nil, err
	}
	segments = s.Publisher.WithHeldRuns(segments, s.Stores.TakeRuns())
	s.Nodes = nodes.New(n, s.Gather)
	s.Peers = peers.New(n, s.Guests)
	s.Stores.Private = cfg.Private
	s.Providers = providers.New(n, s.Guests, s.Stores)
	s.Watches = watch.New(n, s.Providers)
	s.Endpoint = endpoint.New(n, s.Publisher, s.Peers)
	if cfg.Access.Store == nil && n.Store != nil {
		cfg.Access.Store = storedRoster{n}
	}
	s.Access, err = access.Open(ctx, n, s.Nodes, cfg.Access)
	return s, segments, err
}

// Start starts the features, after the node has started.
func (s *Stack) Start() {
	for _, service := range []interface{ Start() }{
		s.Peers, s.Nodes, s.Gather, s.Endpoint, s.Watches, s.Fanout,
		s.Publisher, s.Values, s.Registers, s.Guests, s.Stores, s.Access,
	} {
		service.Start()
	}
	if s.Overlay.Store != nil {
		s.markRunning()
	}
	if k := s.Access.Keeper; k != nil {
		k.OnRestriction(func() {
			s.Endpoint.AbortSessions(k.Bars)
			s.Watches.Refresh()
		})
	}
}

// stop stops the features one by one, and waits for each. It is idempotent.
func (s *Stack) stop() {
	s.Endpoint.Stop()
	for _, service := range []interface{ Stop() }{
		s.Publisher.Queue, s.Gather, s.Fanout, s.Watches, s.Overlay.Jobs,
		s.Values, s.Registers, s.Guests, s.Stores, s.Publisher,
	} {
		service.Stop()
	}
}

// Observe receives every event on the core's goroutine. It must not block.
func (s *Stack) Observe(ev env.Event) {
	switch ev := ev.(type) {
	case *env.Ready:
		s.Values.Joined()
		s.Publisher.ModeChanged()
		routingLogger.Infow("active member", "network", s.Overlay.Network, "node", s.Overlay.Self)
	case *env.NeighborChanged:
		routingLogger.Debugw("neighbor", "network", s.Overlay.Network, "node", ev.Peer, "state", ev.State)
		s.neighborChanged(ev)
	case *env.Stored:
		s.Watches.PointersChanged(ev.GUID)
	case *env.Removed:
		s.Watches.PointersChanged(ev.GUID)
	case *env.RunsChanged:
		s.Watches.AnyPointerChanged()
	case *env.RepublishLag:
		logger.Warnw("republishing is behind schedule", "network", s.Overlay.Network,
			"late", ev.Late, "spare", ev.Spare, "objects", ev.Served)
	}
}

// neighborChanged tells the features that place data on neighbors about a change.
func (s *Stack) neighborChanged(ev *env.NeighborChanged) {
	if ev.State == env.NeighborSuspected || ev.State == env.NeighborDead || ev.State == env.NeighborCutOff {
		s.Fanout.NeighborFailed()
	}
	if ev.State == env.NeighborSuspected || ev.State == env.NeighborAlive {
		return
	}
	s.Watches.NeighborChanged(ev.Peer)
	s.Values.NeighborsChanged(ev.State == env.NeighborJoined)
	s.Registers.NeighborChanged(ev.Peer)
}
