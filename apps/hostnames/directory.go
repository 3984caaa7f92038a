// Package hostnames maps nodes to host names and back, and probes the path to a node.
//
// A node's name is its attribute "host". Names are neither unique nor authenticated, so they must
// not decide about access.
package hostnames

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/feature/nodes"
)

const (
	maxEntries = 4096
	maxQueries = 256         // in flight
	nameTTL    = time.Second // after which the use of a name refreshes it

	// How long Names waits for the first query to a node, and for a later one. Queries continue in
	// the background.
	firstWait   = time.Second
	refreshWait = 100 * time.Millisecond

	// A node that has never responded may still be joining, so its first queries are repeated.
	maxRetries    = 3
	retryInterval = time.Second
)

// Overlay is the part of a tapestry.Node that a Directory uses.
type Overlay interface {
	WaitReady(ctx context.Context) error
	RouteToNode(ctx context.Context, id tapestry.ID, app tapestry.AppID, payload []byte, exact tapestry.Exact) (tapestry.Delivery, error)
	Nodes(ctx context.Context, to tapestry.Prefix, opts ...tapestry.GatherOption) (tapestry.NodeList, error)
}

// A Directory caches the names of the most recently used nodes. A node that has stopped responding
// keeps its name. All names are safe to print. A Directory is safe for concurrent use.
type Directory struct {
	overlay Overlay
	jobs    *job.Group
	queries *semaphore.Weighted

	mu        sync.Mutex
	entries   lru.Cache[tapestry.ID, *entry]
	endpoints lru.Cache[endpoint, *entry] // the node that has last responded at each
}

// An entry is guarded by Directory.mu.
type entry struct {
	name      string
	confirmed time.Time // the last response; zero if there was none
	failures  int
	// awaited is done when the query in flight is no longer worth waiting for. It is nil without one.
	awaited <-chan struct{}

	displaced bool // since the last response, a new node has appeared with the same name and address
}

// New returns an empty Directory. The caller must close it.
func New(o Overlay) *Directory {
	return &Directory{
		overlay: o, jobs: job.NewGroup(), queries: semaphore.NewWeighted(maxQueries),
		entries: lru.MustNew[tapestry.ID, *entry](maxEntries), endpoints: lru.MustNew[endpoint, *entry](maxEntries),
	}
}

// Close cancels the queries and waits for them.
func (d *Directory) Close() { d.jobs.Stop() }

// Cached returns the last known name of a node, or "". It does no I/O.
func (d *Directory) Cached(id tapestry.ID) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e, ok := d.entries.Get(id); ok {
		return e.name
	}
	return ""
}

// Names returns the names of the given nodes, as far as they are known within a second. It queries
// only these nodes. ctx limits the wait, but not the queries.
func (d *Directory) Names(ctx context.Context, ids []tapestry.ID) map[tapestry.ID]string {
	entries := make([]*entry, len(ids)) // The cache may evict them meanwhile.
	var pending []<-chan struct{}
	d.mu.Lock()
	for i, id := range ids {
		e, ok := d.entries.Get(id)
		if !ok {
			e = new(entry)
			d.entries.Add(id, e)
		}
		entries[i] = e
		d.refresh(id, e)
		if e.awaited != nil {
			pending = append(pending, e.awaited)
		}
	}
	d.mu.Unlock()
	for _, done := range pending {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	names := map[tapestry.ID]string{}
	for i, e := range entries {
		if e.name != "" {
			names[ids[i]] = e.name
		}
	}
	return names
}

// refresh starts a query, unless e is fresh or has one in flight. It requires d.mu.
func (d *Directory) refresh(id tapestry.ID, e *entry) {
	if e.awaited != nil || time.Since(e.confirmed) < nameTTL {
		return
	}
	wait := refreshWait
	if e.confirmed.IsZero() && e.failures == 0 {
		wait = firstWait
	}
	awaited, finish := context.WithTimeout(d.jobs.Context(), wait)
	e.awaited = awaited.Done()
	d.jobs.Go(func() {
		info, err := d.query(id)
		delay := d.record(e, info, err)
		finish()
		if delay == 0 {
			return
		}
		job.Sleep(d.jobs.Context(), delay)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.refresh(id, e)
	})
}

// record stores the result of a query. It returns the delay before a retry, or 0 for none.
func (d *Directory) record(e *entry, info tapestry.NodeInfo, err error) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	e.awaited = nil
	if err == nil {
		d.confirm(e, info)
		return 0
	}
	e.failures++
	if !e.confirmed.IsZero() || e.failures > maxRetries {
		return 0
	}
	return retryInterval << (e.failures - 1)
}

func (d *Directory) query(id tapestry.ID) (info tapestry.NodeInfo, _ error) {
	ctx, cancel := context.WithTimeout(d.jobs.Context(), tapestry.DefaultTimeout)
	defer cancel()
	if err := d.queries.Acquire(ctx, 1); err != nil {
		return info, err
	}
	defer d.queries.Release(1)
	if err := d.overlay.WaitReady(ctx); err != nil {
		return info, err
	}
	reply, err := d.overlay.RouteToNode(ctx, id, nodes.App, nil, tapestry.Exactly)
	if errors.Is(err, tapestry.ErrNoHandler) { // The node is starting, and has no handlers yet.
		return info, nil
	}
	if err != nil {
		return info, err
	}
	err = json.Unmarshal(reply.Reply, &info)
	return info, err
}

// Learn caches the names in a list of nodes. It evicts no others, which may be in use.
func (d *Directory) Learn(list []tapestry.NodeInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, n := range list {
		if e, ok := d.entries.Peek(n.ID); ok {
			d.confirm(e, n)
		} else if d.entries.Len() < maxEntries {
			e = new(entry)
			d.entries.Add(n.ID, e)
			d.confirm(e, n)
		}
	}
}

// known returns the cached nodes that have ever responded.
func (d *Directory) known() (all []tapestry.NodeInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range d.entries.Keys() {
		if e, _ := d.entries.Peek(id); !e.confirmed.IsZero() {
			all = append(all, tapestry.NodeInfo{ID: id, Attributes: map[string]string{attribute: e.name}})
		}
	}
	return all
}
