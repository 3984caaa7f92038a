package main

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

const (
	getApp  tapestry.AppID = "cache/get"  // the payload is a name
	takeApp tapestry.AppID = "cache/take" // the payload is a key and its value
	// hot is the number of requests for a key after which a node on their path keeps a copy.
	hot = 2
)

// A cache is one node's part of a cache of values that never change. It evicts nothing, and trusts
// the other members.
type cache struct {
	node       *tapestry.Node
	load       func(name string) []byte // reads the database
	alongPaths *atomic.Bool
	asRoot     atomic.Int32 // counts the requests that were not intercepted

	mu     sync.Mutex // never held during a call of the node, because Forward takes it
	owned  map[tapestry.ID][]byte
	copies map[tapestry.ID][]byte
	passed map[tapestry.ID]int
}

// setup registers the handlers before the node joins.
func (c *cache) setup(n *tapestry.Node) error {
	c.node, c.owned, c.copies, c.passed = n, map[tapestry.ID][]byte{}, map[tapestry.ID][]byte{}, map[tapestry.ID]int{}
	n.Handle(getApp, c)
	n.Handle(takeApp, tapestry.HandlerFunc(c.take))
	return nil
}

func (c *cache) get(ctx context.Context, name string) (tapestry.Delivery, error) {
	return c.node.Query(ctx, tapestry.GUIDFromBytes([]byte(name)), getApp, []byte(name))
}

// Forward takes the requests for hot keys off their way to the root.
func (c *cache) Forward(_ context.Context, m tapestry.Message) tapestry.Verdict {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.passed[m.Key]++; c.passed[m.Key] >= hot && c.alongPaths.Load() {
		return tapestry.Intercept
	}
	return tapestry.Pass
}

// Deliver answers a request. On a miss, the root reads the database, and any other node asks on.
func (c *cache) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	if m.Key != tapestry.GUIDFromBytes(m.Payload) {
		return nil, errors.New("the key does not belong to the name")
	}
	values := c.copies
	if !m.EnRoute {
		values = c.owned
		c.asRoot.Add(1)
	}
	c.mu.Lock()
	value, ok := values[m.Key]
	c.mu.Unlock()
	switch {
	case ok:
		return value, nil
	case m.EnRoute:
		d, err := c.get(ctx, string(m.Payload))
		if err != nil {
			return nil, err
		}
		value = d.Reply
	default:
		value = c.load(string(m.Payload))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	values[m.Key] = value
	return value, nil
}

func (c *cache) take(_ context.Context, m tapestry.Message) ([]byte, error) {
	var key tapestry.ID
	n := copy(key[:], m.Payload)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.owned[key] = m.Payload[n:]
	return nil, nil
}

// follow passes keys on to the nodes that join, until ctx is done.
func (c *cache) follow(ctx context.Context) {
	for ctx.Err() == nil {
		r := c.node.Responsibility()
		var retry <-chan time.Time
		if c.handOver(ctx, r, 0) != nil {
			retry = time.After(100 * time.Millisecond)
		}
		select {
		case <-r.Changed():
		case <-retry:
		case <-ctx.Done():
		}
	}
}

// shutdown passes each key on to its successor, and leaves.
func (c *cache) shutdown(ctx context.Context) error {
	return errors.Join(c.handOver(ctx, c.node.Responsibility(), 1), c.node.Shutdown(ctx))
}

// handOver moves each key to the node with the given rank in its replica set.
func (c *cache) handOver(ctx context.Context, r tapestry.Responsibility, rank int) error {
	c.mu.Lock()
	owned := maps.Clone(c.owned)
	c.mu.Unlock()
	for key, value := range owned {
		set := r.ReplicaSet(key, rank+1)
		if len(set) <= rank || set[rank] == c.node.ID() {
			continue
		}
		if _, err := c.node.RouteToNode(ctx, set[rank], takeApp, append(key[:], value...), tapestry.Exactly); err != nil {
			return err
		}
		c.mu.Lock()
		delete(c.owned, key)
		c.mu.Unlock()
	}
	return nil
}
