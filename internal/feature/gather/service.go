// Package gather shares the results of queries to all nodes. The root of a query's hash runs the
// query, and caches the result for all requesters.
package gather

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// gatherApp is the reserved application for cached Gather queries.
const gatherApp = "/tapestry/gather"

// cacheSize is the number of Gather results that a node caches.
const cacheSize = 128

// A Service makes queries, and caches those of other nodes. It is safe for concurrent use.
type Service struct {
	node  *overlay.Node
	cache *Cache[overlay.Gathered]
}

// New returns a Service.
func New(n *overlay.Node) *Service { return &Service{n, NewCache[overlay.Gathered](cacheSize)} }

// Start registers the handler.
func (s *Service) Start() { s.node.HandleFunc(gatherApp, s.handle) }

// Stop aborts the queries for other nodes, and waits for them.
func (s *Service) Stop() { s.cache.Stop() }

// Gather returns the merged replies of all nodes under a prefix, at most maxAge old.
func (s *Service) Gather(ctx context.Context, to overlay.Prefix, app string, question []byte, maxAge time.Duration) (overlay.Gathered, error) {
	if err := s.node.CheckMerger("gather", app); err != nil {
		return overlay.Gathered{}, err
	}
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	defer s.node.Calls.End(s.node.Calls.Begin())
	if maxAge > 0 {
		half, cancel := s.node.WithTimeFraction(ctx, 0.5) // The rest is for an uncached query.
		g, err := s.queryCache(half, to, app, question, maxAge)
		cancel()
		if err == nil {
			return g, nil
		}
	}
	return s.node.Gather(ctx, to, app, question)
}

func (s *Service) queryCache(ctx context.Context, to overlay.Prefix, app string, question []byte, maxAge time.Duration) (overlay.Gathered, error) {
	m := &wire.GatherRequest{Prefix: to.ID[:], Digits: uint32(to.Digits), App: app, Payload: question}
	key := idspace.Hash(wire.Pack(m))
	m.MaxAgeMs = uint64(maxAge.Milliseconds())
	d, err := s.node.SendToRoot(ctx, key, gatherApp, wire.Pack(m))
	if err != nil {
		return overlay.Gathered{}, err
	}
	r, err := wire.Unpack(d.Reply, new(wire.GatherReply))
	if err != nil {
		return overlay.Gathered{}, err
	}
	return overlay.Gathered{
		Answer: r.Answer, Nodes: int(r.Handled), Reached: int(r.Reached), Failed: int(r.Failed), Missing: r.Unanswered,
		Age: time.Duration(r.AgeMs) * time.Millisecond,
	}, nil
}

// handle replies from the cache, or runs the query and caches the result.
func (s *Service) handle(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.GatherRequest))
	if err != nil {
		return nil, err
	}
	maxAge := time.Duration(min(m.MaxAgeMs, uint64(time.Hour/time.Millisecond))) * time.Millisecond
	m.MaxAgeMs = 0
	to, err := overlay.PrefixOf(idspace.ID(m.Prefix), int(m.Digits))
	if err != nil || s.node.MergerOf(m.App) == nil {
		return nil, errors.Join(err, overlay.ErrNoHandler)
	}
	g, age, err := s.cache.Get(ctx, idspace.Hash(wire.Pack(m)).String(), maxAge, func(ctx context.Context) (overlay.Gathered, error) {
		return s.node.Gather(overlay.Public(ctx), to, m.App, m.Payload) // The question is not its own.
	})
	if err != nil {
		return nil, err
	}
	return wire.Pack(&wire.GatherReply{
		Answer: g.Answer, Reached: uint32(g.Reached), Handled: uint32(g.Nodes), Failed: uint32(g.Failed), AgeMs: uint64(age.Milliseconds()),
		Unanswered: g.Missing,
	}), nil
}
