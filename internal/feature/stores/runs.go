package stores

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// runScanInterval is how often the cache looks for runs that the publisher has merged.
	runScanInterval = time.Minute
	// runScanPause lets a stream of changes share one scan.
	runScanPause = time.Second
)

// A runCache persists how the stores' objects are grouped into runs. Other members keep a run for
// an hour, and recognize it by its hashes, so a node that restarts with the same runs sends only
// their headers.
//
// It never decides what is published: the sets do. A missing, stale or damaged entry only costs
// traffic, so nothing is synced.
type runCache struct {
	node      *overlay.Node
	current   func() []catalog.Contents // the core's runs
	hasStores func(app string) bool
	holds     func(pointers.Key) bool
	wake      job.Signal

	loaded  []catalog.Contents     // until take
	saved   map[datastore.Key]bool // the entries in the datastore
	foreign map[datastore.Key]bool // the runs without an object of a store
}

// A savedRun is an entry of the cache. The SHA-256 of its encoding follows it.
type savedRun struct {
	ID      catalog.ID `json:"id"`
	App     string     `json:"app"`
	Roots   []byte     `json:"roots"`
	Objects []byte     `json:"objects"` // see batch.CompactList.AppendWhole
}

func (c *runCache) prefix() string { return c.node.StoreKey("stores/runs") }

func (c *runCache) keyOf(id catalog.ID) datastore.Key {
	return datastore.NewKey(fmt.Sprintf("%s/%016x", c.prefix(), uint64(id)))
}

// load reads the entries that are intact.
func (c *runCache) load(ctx context.Context) {
	for entry, err := range datastore.QueryIter(ctx, c.node.Store, query.Query{Prefix: c.prefix()}) {
		if err != nil {
			return
		}
		key := datastore.NewKey(entry.Key)
		c.saved[key] = true
		list, err := decodeRun(entry.Value)
		if err == nil && key == c.keyOf(list.ID) && len(list.Roots) == c.node.Roots*idspace.Size {
			c.loaded = append(c.loaded, catalog.Contents{List: list})
		}
	}
}

func encodeRun(l catalog.List) []byte {
	text, _ := json.Marshal(savedRun{l.ID, l.App, l.Roots, l.Objects.AppendWhole(nil)}) // Its types cannot fail.
	sum := sha256.Sum256(text)
	return append(text, sum[:]...)
}

func decodeRun(value []byte) (catalog.List, error) {
	end := len(value) - sha256.Size
	if end < 0 || sha256.Sum256(value[:end]) != [sha256.Size]byte(value[end:]) {
		return catalog.List{}, errors.New("checksum mismatch")
	}
	var r savedRun
	if err := json.Unmarshal(value[:end], &r); err != nil {
		return catalog.List{}, err
	}
	objects, err := batch.RestoreWhole(idspace.Hex, r.Objects)
	return catalog.List{ID: r.ID, App: r.App, Roots: r.Roots, Objects: objects}, err
}

func (c *runCache) hasLoaded(app string) bool {
	return slices.ContainsFunc(c.loaded, func(run catalog.Contents) bool { return run.App == app })
}

// take returns the loaded runs, without the objects that are not held.
func (c *runCache) take(holds func(pointers.Key) bool) []catalog.Contents {
	runs := c.loaded
	c.loaded = nil
	for r, run := range runs {
		for i, g := range run.All() {
			if !holds(pointers.Key{GUID: g, App: run.App}) {
				runs[r].Removed = runs[r].Removed.With(i)
			}
		}
	}
	return runs
}

// run keeps the entries in step with the core, from the first wake until ctx is done.
func (c *runCache) run(ctx context.Context) {
	var due <-chan time.Time
	for {
		select {
		case <-c.wake:
		case <-due:
		case <-ctx.Done():
			return
		}
		if err := c.save(ctx); err != nil && ctx.Err() == nil {
			logger.Infow("cannot persist the runs of the stores; a restart will send them again", "error", err)
		}
		due = time.After(runScanInterval)
		job.Sleep(ctx, runScanPause)
	}
}

// save writes the new runs, and deletes those that have ended.
func (c *runCache) save(ctx context.Context) error {
	runs := c.current()
	if c.node.Draining() || c.node.IsClosed() { // The core may have dropped its runs.
		return nil
	}
	ended, foreign := maps.Clone(c.saved), map[datastore.Key]bool{}
	for _, run := range runs {
		key := c.keyOf(run.ID)
		delete(ended, key)
		switch {
		case c.saved[key] || !c.hasStores(run.App):
		case c.foreign[key] || !c.holdsAny(run):
			foreign[key] = true
		default:
			if err := c.node.Store.Put(ctx, key, encodeRun(run.List)); err != nil {
				return err
			}
			c.saved[key] = true
		}
	}
	c.foreign = foreign
	for key := range ended { // unordered: the entries are independent
		if err := c.node.Store.Delete(ctx, key); err != nil {
			return err
		}
		delete(c.saved, key)
	}
	return nil
}

func (c *runCache) holdsAny(run catalog.Contents) bool {
	for _, g := range run.All() {
		if c.holds(pointers.Key{GUID: g, App: run.App}) {
			return true
		}
	}
	return false
}
