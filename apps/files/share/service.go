// Package share publishes, serves and downloads the files and folders of a daemon. It implements
// that part of the control API on top of a node. store.go describes what is persisted, and where.
//
// The copy of a single file gets no permission that a published directory around its source denies,
// and is private if no server reports its mode.
//
// Commands print and accept file names that are not UTF-8 as URLs, such as file:///srv/caf%E9. JSON
// output then has the key url instead of path.
//
// Users meet these special cases:
//   - A running download of a version that is replaced misses only the files that were changed,
//     deleted or excluded.
//   - publish follows a link that the user names, but skips special files. get --share does not
//     look for secrets.
//   - get learns the exclusions of shares only from the daemon that it uses, and not from others on
//     the host.
//   - On Windows, share misses an edit that preserves a file's index, size and modification time.
//
// share and publish also work before the daemon has joined, and take effect when it has.
package share

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// Config holds the dependencies of a Service.
type Config struct {
	Node      *tapestry.Node
	Host      host.Host
	Datastore datastore.Batching
	Network   string // the overlay's name
	Zone      string
	StateDir  string // holds manifests and temporary files
	Limits    *transfer.Limits
	Log       *slog.Logger
	// IsStateDir reports whether dir holds the key of any daemon, and so must not be published.
	IsStateDir func(dir string) bool
	// Show displays a text message that the node has received.
	Show func(tapestry.Message)
}

// A Service shares files through one node. It is safe for concurrent use.
type Service struct {
	cfg     Config
	node    limitedNode
	index   content.Shelf // the file index: the files that are served, by object
	store   *store
	shares  *shareTable
	watch   *watcher
	leaving atomic.Bool
	opened  time.Time

	downloads *downloads

	filesMu job.Mutex // see lockFiles
}

// Open registers the node's handlers for files, and restores the file index of the previous run.
// The caller then runs Watch.
func Open(ctx context.Context, cfg Config) (*Service, error) {
	s := &Service{
		cfg:     cfg,
		opened:  time.Now(),
		node:    limitedNode{cfg.Node, cfg.Limits},
		store:   newStore(cfg.Datastore, cfg.Network, cfg.StateDir),
		shares:  newShareTable(),
		watch:   newWatcher(),
		filesMu: job.NewMutex(),
	}
	server := &content.Server{Node: s.node.ID(), Shelf: &s.index, Show: cfg.Show}
	s.downloads = newDownloads(cfg, watchedStore{s})
	s.node.Handle(transfer.CrowdApp, limitedServer{&s.downloads.crowd, cfg.Limits})
	s.node.Handle(transfer.App, limitedServer{transfer.Server{Store: watchedStore{s}}, cfg.Limits})
	s.node.Handle(content.App, limitedServer{watchedServer{server, s.suspect}, cfg.Limits})
	s.node.Handle(hintsApp, limitedServer{hintServer(s.localHints), cfg.Limits})
	s.node.Handle(delta.App, limitedServer{delta.NewServer(watchedStore{s}), cfg.Limits})
	if err := s.restoreIndex(job.Deferrable(ctx)); err != nil {
		return nil, err
	}
	return s, nil
}

// BeginShutdown makes downloads that fail from now on tell their clients to resume after a restart.
func (s *Service) BeginShutdown() { s.leaving.Store(true) }

// Items lists the file index, by name.
func (s *Service) Items() []content.Item { return s.index.Items() }

// lockFiles serializes the requests that publish or withdraw files. Each updates the node, the file
// index and the store in separate steps, which must not interleave.
func (s *Service) lockFiles(ctx context.Context) error { return s.filesMu.LockContext(ctx) }

func (s *Service) unlockFiles() { s.filesMu.Unlock() }

// restoreIndex fills the file index with the files that the node republishes after a restart. It
// deletes the records of files that are neither published nor marked.
func (s *Service) restoreIndex(ctx context.Context) error {
	known, err := s.store.read(ctx)
	if err != nil {
		return err
	}
	var kept []content.Item
	var lost []tapestry.GUID
	for g := range s.node.PublishedIn(content.App) {
		if len(known[g]) == 0 {
			s.cfg.Log.Error("file record is missing, so the file is no longer served; publish it again", "guid", g.String())
			lost = append(lost, g)
			continue
		}
		s.index.Put(known[g]...)
		kept = append(kept, known[g][0])
		delete(known, g)
	}
	if err := s.restoreSuspended(ctx, known); err != nil {
		return err
	}
	if err := s.restoreShares(ctx); err != nil {
		return err
	}
	s.noteMountsOf(ctx, readMountTable())
	go s.warnUnservable(kept)
	if len(lost) > 0 {
		go s.withdrawLost(lost)
	}
	if len(kept) == 0 && len(known) > 0 { // keep the records: they may belong to a node key that was lost
		s.cfg.Log.Warn("found records of files that this node does not publish, because publishing failed or its key was lost: publish them again, or restore the key", "files", len(known))
		return nil
	}
	never := slices.Concat(slices.Collect(maps.Values(known))...)
	return s.store.remove(ctx, never)
}

// restoreSuspended moves the files of marked objects from unpublished to the file index. The first
// sweep resumes the suspended ones that can be served.
func (s *Service) restoreSuspended(ctx context.Context, unpublished map[tapestry.GUID][]content.Item) error {
	marks, err := s.store.readMarks(ctx)
	if err != nil {
		return err
	}
	var obsolete []tapestry.GUID
	for g, state := range marks { // unordered: the objects are independent
		if len(unpublished[g]) == 0 {
			obsolete = append(obsolete, g)
			continue
		}
		s.index.Put(unpublished[g]...)
		s.watch.set([]tapestry.GUID{g}, state)
		delete(unpublished, g)
	}
	return s.store.unmark(ctx, obsolete)
}

// withdrawLost waits until the node has joined and then withdraws the objects whose file records
// are missing, except those that were published again in the meantime.
func (s *Service) withdrawLost(gs []tapestry.GUID) {
	ctx := context.Background() // closing the node aborts the calls below
	err := s.node.WaitReady(ctx)
	if err == nil {
		err = s.lockFiles(ctx)
	}
	if err == nil {
		defer s.unlockFiles()
		gs = slices.DeleteFunc(gs, s.index.Has)
		_, err = s.node.UnpublishObjects(ctx, content.App, slices.Values(gs))
	}
	if err != nil && !errors.Is(err, tapestry.ErrClosed) {
		s.cfg.Log.Warn("could not withdraw some objects with missing file records; will retry at the next start", "error", err)
	}
}

// warnUnservable logs the files that cannot be served. It runs in the background and is never
// waited for, because a disk may be slow or hang.
func (s *Service) warnUnservable(files []content.Item) {
	for _, item := range files {
		if _, err := s.index.Size(item.GUID); err != nil {
			s.cfg.Log.Warn("published file cannot be served", "guid", item.GUID.String(), "file", item.Name, "error", err)
		}
	}
}
