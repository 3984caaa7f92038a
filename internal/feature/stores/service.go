package stores

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"sync/atomic"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
	"github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var logger = log.Logger("tapestry/pub")

// Errors of the calls, in addition to those of package overlay.
var (
	ErrNoStore  = errors.New("no such store")
	ErrConflict = errors.New("conflict")
	ErrFull     = errors.New("too many objects or stores")
)

// A Service holds the stores of a node, and asks other nodes about theirs. It is safe for
// concurrent use.
type Service struct {
	// Dial opens the connections of the checks. A test may replace it before the node joins.
	Dial dialFunc
	// Private lets the node connect to the stores of others. It is set before the node joins.
	Private bool

	node       *overlay.Node
	publisher  *publisher.Publisher
	maxObjects int // of all stores together
	group      *job.Group
	placer     *placer
	asker      *asker
	runs       *runCache
	reaches    reaches
	exposure   atomic.Pointer[exposure]

	stores   atomic.Pointer[[]*store] // sorted by name; replaced under managing
	managing job.Mutex                // serializes the changes of stores, and guards the rest
	apps     []string                 // in the node's record
	// dormant has the stores of the config file whose objects the core may have started with, until
	// Configure names them or the node joins.
	dormant map[string]*store
}

type dialFunc = func(ctx context.Context, address string) (net.Conn, error)

// A store is immutable, apart from its set and its health. A new Spec makes a new store.
type store struct {
	name string
	record
	set     *objectSet
	monitor *monitor
}

// A record is what the datastore has about a store.
type record struct {
	Spec
	Configured bool `json:"configured,omitempty"` // it runs only while Configure names it
}

// deleted is the record of a store whose set is being deleted. It is never started.
var deleted = record{Configured: true}

// Open returns a Service with the stores that have been registered in earlier runs.
func Open(ctx context.Context, n *overlay.Node, p *publisher.Publisher, maxObjects int) (*Service, error) {
	s := &Service{node: n, publisher: p, maxObjects: maxObjects, group: job.NewGroup(), managing: job.NewMutex()}
	s.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	s.asker = &asker{node: n, queues: map[target]*queue{}}
	s.runs = &runCache{node: n, current: p.Runs, hasStores: s.hasStores, holds: s.holds, wake: job.NewSignal(), saved: map[datastore.Key]bool{}}
	s.dormant = map[string]*store{}
	s.placer = newPlacer(p, s.holds)
	s.stores.Store(new([]*store))
	if n.Store == nil {
		return s, nil
	}
	p.KeepHeld(s.holds)
	records, err := s.readRecords(ctx)
	if err != nil {
		return nil, err
	}
	s.runs.load(ctx)
	for name, r := range records { // unordered: put sorts them
		if r.Configured && !s.runs.hasLoaded(r.App) {
			continue
		}
		set, err := s.loadSet(ctx, name)
		if err != nil {
			return nil, err
		}
		if st := (&store{name, r, set, newMonitor(r.Spec, set)}); r.Configured {
			s.dormant[name] = st
		} else {
			s.put(name, st)
		}
	}
	return s, nil
}

// TakeRuns returns the runs in which the stores' objects were published before the restart. The
// core should start with them. It must be called before Start.
func (s *Service) TakeRuns() []catalog.Contents {
	all := slices.AppendSeq(slices.Clone(s.all()), maps.Values(s.dormant))
	return s.runs.take(func(key pointers.Key) bool { return anyHolds(all, key) })
}

func (s *Service) loadSet(ctx context.Context, name string) (*objectSet, error) {
	set, err := loadSet(ctx, s.node.Store, s.key("objects", name), s.key("redo", name))
	if err != nil {
		return nil, err
	}
	set.samples = &samples{disk: s.node.Store, key: s.key("samples", name), has: set.has}
	set.samples.load(ctx)
	return set, nil
}

// key returns where the datastore has one kind of data of a store.
func (s *Service) key(kind, name string) datastore.Key {
	return datastore.NewKey(s.node.StoreKey("stores/" + kind + "/" + name))
}

func (s *Service) readRecords(ctx context.Context) (map[string]record, error) {
	records := map[string]record{}
	for e, err := range datastore.QueryIter(ctx, s.node.Store, query.Query{Prefix: s.key("records", "").String()}) {
		if err != nil {
			return nil, overlay.DatastoreError(err)
		}
		var r record
		if err := json.Unmarshal(e.Value, &r); err != nil {
			return nil, overlay.DatastoreError(fmt.Errorf("%s: %w", e.Key, err))
		}
		records[path.Base(e.Key)] = r
	}
	return records, nil
}

// Start answers queries. Once the node has joined, it checks the stores and publishes their
// objects.
func (s *Service) Start() {
	s.node.Handle(queryApp, overlay.Handler{Deliver: s.handleQuery})
	restored := s.all()
	for _, st := range restored {
		s.advertise(st.App)
		s.placer.postpone(st.App, st.set.all())
	}
	for _, st := range s.dormant { // unordered: the record has a set of applications
		s.advertise(st.App)
	}
	s.node.GoWhenReady(s.group, func(ctx context.Context) {
		for _, st := range restored {
			s.group.Go(func() { st.monitor.run(ctx, s.Dial) })
		}
		s.withdrawDormant()
		s.group.Go(func() { s.runs.run(ctx) })
		s.placer.run(ctx, func() {
			s.pruneApps()
			s.runs.wake.Notify()
		})
	})
}

// withdrawDormant withdraws the objects of the stores that the config file no longer has.
func (s *Service) withdrawDormant() {
	s.managing.Lock()
	defer s.managing.Unlock()
	for _, st := range s.dormant { // unordered: the backlog is a set
		s.placer.postpone(st.App, st.set.all())
		s.placer.wake.Notify() // for pruneApps, even if the set is empty
	}
	clear(s.dormant)
}

// Stop ends the checks and the publishing. Calls that change anything fail from then on.
func (s *Service) Stop() { s.group.Stop() }

func (s *Service) all() []*store { return *s.stores.Load() }

func (s *Service) find(name string) (*store, error) {
	for _, st := range s.all() {
		if st.name == name {
			return st, nil
		}
	}
	return nil, fmt.Errorf("%w: %s", ErrNoStore, input.Excerpt(name))
}

// put replaces the store of the given name, and ends its checks. st may be nil.
func (s *Service) put(name string, st *store) {
	former, _ := s.find(name)
	all := slices.DeleteFunc(slices.Clone(s.all()), func(o *store) bool { return o == former })
	if st != nil {
		all = append(all, st)
	}
	slices.SortFunc(all, func(a, b *store) int { return cmp.Compare(a.name, b.name) })
	s.stores.Store(&all)
	if former != nil && (st == nil || st.monitor != former.monitor) {
		former.monitor.stop()
	}
}

// holds reports whether any store has an object, healthy or not.
func (s *Service) holds(key pointers.Key) bool { return anyHolds(s.all(), key) }

func anyHolds(all []*store, key pointers.Key) bool {
	return slices.ContainsFunc(all, func(st *store) bool { return st.App == key.App && st.set.has(key.GUID) })
}

// advertise adds app to the node's record. If that is full, it does not wait for pruneApps.
func (s *Service) advertise(app string) {
	if slices.Contains(s.apps, app) {
		return
	}
	if len(s.apps) == wire.MaxStores {
		s.apps = slices.DeleteFunc(s.apps, func(former string) bool { return !s.hasStores(former) })
	}
	s.apps = append(s.apps, app)
	s.node.P2P.SetStoreApps(s.apps)
}

// pruneApps removes the applications without stores from the node's record once their objects are
// withdrawn, so that lookups need no query any more.
func (s *Service) pruneApps() {
	s.managing.Lock()
	defer s.managing.Unlock()
	before := len(s.apps)
	s.apps = slices.DeleteFunc(s.apps, func(app string) bool { return !s.hasStores(app) && s.placer.isIdle(app) })
	if len(s.apps) < before {
		s.node.P2P.SetStoreApps(s.apps)
	}
}

func (s *Service) hasStores(app string) bool {
	return slices.ContainsFunc(s.all(), func(st *store) bool { return st.App == app })
}

// begin admits a call that changes something. Its context also ends when the Service stops.
func (s *Service) begin(ctx context.Context) (_ context.Context, end func(), _ error) {
	if s.node.Store == nil {
		return nil, nil, fmt.Errorf("%w: stores need a node with a datastore", routing.ErrNotSupported)
	}
	if !s.group.Enter() {
		return nil, nil, cmp.Or(s.node.CheckNotDraining(idspace.ID{}), s.node.StopError())
	}
	ctx, cancel := job.WithCancelOf(ctx, s.group.Context())
	return ctx, func() {
		cancel()
		s.group.Leave()
	}, nil
}

// manage runs a change of the stores.
func (s *Service) manage(ctx context.Context, change func(context.Context) error) error {
	ctx, end, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	if err := s.managing.LockContext(ctx); err != nil {
		return err
	}
	defer s.managing.Unlock()
	return change(s.group.Context()) // It must not be left half done.
}

// Register creates a store, or changes its URL and its check. It returns the result of the first
// check.
func (s *Service) Register(ctx context.Context, name string, spec Spec) (Status, error) {
	if err := spec.Validate(name); err != nil {
		return Status{}, err
	}
	var st *store
	err := s.manage(ctx, func(ctx context.Context) (err error) {
		if st, _ = s.find(name); st == nil || !st.Configured {
			st, err = s.register(ctx, name, record{Spec: spec.withDefaults()})
		} else if st.Spec != spec.withDefaults() {
			err = errConfigured(name)
		}
		return err
	})
	if err != nil {
		return Status{}, err
	}
	st.monitor.awaitFirst(ctx)
	return st.status(), nil
}

func errConfigured(name string) error {
	return fmt.Errorf("%w: the store %s is in the daemon's config file; change it there, and reload", ErrConflict, name)
}

// register persists and starts a store. It keeps the objects of a former one of that name.
func (s *Service) register(ctx context.Context, name string, r record) (*store, error) {
	running, _ := s.find(name)
	if running != nil && running.record == r {
		return running, nil
	}
	if running == nil && len(s.all()) == wire.MaxStores {
		return nil, fmt.Errorf("%w: a daemon has at most %d stores", ErrFull, wire.MaxStores)
	}
	if running != nil && running.App != r.App {
		return nil, fmt.Errorf("%w: the store %s belongs to the application %q; remove it first", ErrConflict, name, running.App)
	}
	st := &store{name: name, record: r}
	var err error
	if running != nil {
		st.set = running.set
	} else if st.set, err = s.openSet(ctx, name, r); err != nil {
		return nil, err
	}
	if err := s.writeRecord(ctx, name, r); err != nil {
		return nil, err
	}
	st.monitor = newMonitor(r.Spec, st.set)
	if running != nil {
		st.monitor.inherit(running.monitor)
	}
	if d := s.dormant[name]; d != nil && d.set == st.set {
		delete(s.dormant, name)
	}
	s.advertise(r.App)
	s.put(name, st)
	s.group.Go(func() { st.monitor.run(s.group.Context(), s.Dial) })
	if running == nil {
		s.placer.postpone(r.App, st.set.all())
	}
	return st, nil
}

// openSet returns the set for a store r that is not running. It clears what a deleted store has
// left, and what one of another application has, unless the config file names r.
func (s *Service) openSet(ctx context.Context, name string, r record) (*objectSet, error) {
	records, err := s.readRecords(ctx)
	if err != nil {
		return nil, err
	}
	former := records[name]
	if d := s.dormant[name]; d != nil && d.record == former && d.App == r.App {
		return d.set, nil
	}
	set, err := s.loadSet(ctx, name)
	if keep := former.URL != "" && (r.Configured || former.App == r.App); err == nil && !keep {
		err = set.apply(ctx, set.all(), false)
	}
	return set, err
}

func (s *Service) writeRecord(ctx context.Context, name string, r record) error {
	text, _ := json.Marshal(r) // It has only strings and a bool.
	return putSynced(ctx, s.node.Store, s.key("records", name), text)
}

// Configure makes specs the stores of the config file. It withdraws the objects of a store that is
// no longer among them, but keeps its set in the datastore in case it returns. A store that changes
// its application takes its objects along.
func (s *Service) Configure(ctx context.Context, specs map[string]Spec) error {
	if len(specs) == 0 && !slices.ContainsFunc(s.all(), func(st *store) bool { return st.Configured }) {
		return nil
	}
	return s.manage(ctx, func(ctx context.Context) error {
		var leaving []*store
		count := len(specs)
		for _, st := range s.all() {
			switch spec, named := specs[st.name]; {
			case named && spec.withDefaults().App != st.App, !named && st.Configured:
				leaving = append(leaving, st)
			case !named:
				count++
			}
		}
		if count > wire.MaxStores {
			return fmt.Errorf("%w: with those registered over HTTP, the daemon would have %d stores, and at most %d are allowed; "+
				"omit some from the config file until you have deleted others", ErrFull, count, wire.MaxStores)
		}
		for _, st := range leaving {
			s.retire(st)
		}
		var errs []error
		for _, name := range slices.Sorted(maps.Keys(specs)) {
			_, err := s.register(ctx, name, record{specs[name].withDefaults(), true})
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	})
}

// retire stops a store, and has its objects withdrawn. It returns their number.
func (s *Service) retire(st *store) int {
	st.set.writing.Lock()
	defer st.set.writing.Unlock()
	st.set.closed = true
	all := st.set.all()
	s.put(st.name, nil)
	s.placer.postpone(st.App, all)
	s.placer.wake.Notify() // for pruneApps, even if the set is empty
	return len(all)
}

// Delete removes a store and its set, and withdraws its objects.
func (s *Service) Delete(ctx context.Context, name string) (c Change, _ error) {
	var app string
	err := s.manage(ctx, func(ctx context.Context) error {
		records, err := s.readRecords(ctx)
		if err != nil {
			return err
		}
		st, notFound := s.find(name)
		switch _, persisted := records[name]; {
		case st == nil && !persisted:
			return notFound
		case st != nil && st.Configured:
			return errConfigured(name)
		}
		if err := s.writeRecord(ctx, name, deleted); err != nil {
			return err
		}
		if st != nil {
			app, c.Withdrawn = st.App, s.retire(st)
		}
		if _, err = s.openSet(ctx, name, record{}); err == nil {
			err = errors.Join(s.node.Store.Delete(ctx, s.key("samples", name)), s.node.Store.Delete(ctx, s.key("records", name)))
		}
		if err != nil { // The next call, or the next store of that name, deletes them.
			logger.Warnw("cannot delete the objects of a store from the datastore", "store", name, "error", err)
		}
		return nil
	})
	if err != nil {
		return c, err
	}
	c.Pending = s.await(ctx, app)
	return c, nil
}
