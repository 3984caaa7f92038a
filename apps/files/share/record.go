package share

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

// A shareRecord is the stored form of a shared folder (docs/design/transfers.md#shared-folders).
type shareRecord struct {
	Dir      string    `json:"dir"`
	Resolved string    `json:"resolved,omitempty"` // Dir without symbolic links
	Mounts   []string  `json:"mounts,omitempty"`   // the mount points above and in Resolved
	Shared   time.Time `json:"shared"`

	Exclude     []string `json:"exclude,omitempty"`
	Include     []string `json:"include,omitempty"`
	FollowLinks bool     `json:"follow_links,omitempty"`
	// Omitted lists the paths that the last scan has left out although Exclude does not match them.
	// Like the excluded ones, they may have no copy elsewhere.
	Omitted [][]byte `json:"omitted,omitempty"`
	// Followed lists the symbolic links that the last scan has replaced with their targets.
	Followed [][]byte `json:"followed,omitempty"`

	// Withdrawn lists overlapping folders that are no longer shared. Withdrawing one of them again
	// must not take files from this one.
	Withdrawn []string `json:"withdrawn,omitempty"`

	Current version `json:"current"`
	// Other is the version that Current has replaced, or the one that is about to replace it.
	Other version `json:"other,omitzero"`
	// Pending means that a request has begun to add files, which no manifest may list.
	Pending bool `json:"pending,omitempty"`
}

// overlaps reports whether one of two folders contains the other.
func (r shareRecord) overlaps(other shareRecord) bool {
	nested := func(a, b string) bool { return localpath.Within(a, b) || localpath.Within(b, a) }
	return nested(r.Dir, other.Dir) || nested(cmp.Or(r.Resolved, r.Dir), cmp.Or(other.Resolved, other.Dir))
}

// A version is one manifest of a shared folder.
type version struct {
	GUID   tapestry.GUID `json:"guid,omitzero"`
	Hints  control.Hints `json:"hints,omitzero"`
	Origin origin        `json:"origin,omitempty"`
}

// An origin tells where a manifest came from.
type origin string

const (
	originScan    origin = "scan"    // this daemon has listed the directory
	originCopy    origin = "copy"    // the folder was downloaded
	originRelease origin = "release" // release 0.3.0, which kept neither options nor hints
)

func shareKey(dir string) datastore.Key {
	return datastore.NewKey(filepath.Base(control.ManifestName(dir)))
}

func (s *store) manifestPath(dir string) string {
	path := filepath.Join(s.stateDir, control.ManifestName(dir))
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

func (s *store) writeShare(ctx context.Context, r shareRecord) error {
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return commit(ctx, s.shares, func(b datastore.Batch) error { return b.Put(ctx, shareKey(r.Dir), value) })
}

// writeManifest stores the manifest of dir, in place of any earlier one.
func (s *store) writeManifest(dir string, manifest []byte) error {
	path := s.manifestPath(dir)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, manifest)
}

// removeShare deletes the manifest and the record of dir.
func (s *store) removeShare(ctx context.Context, dir string) error {
	for _, suffix := range []string{"", dirSuffix} {
		if err := os.Remove(s.manifestPath(dir) + suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return commit(ctx, s.shares, func(b datastore.Batch) error { return b.Delete(ctx, shareKey(dir)) })
}

// readShares returns the records by directory. That of a folder which release 0.3.0 has shared, and
// may have withdrawn, has only Dir.
func (s *store) readShares(ctx context.Context) (map[string]shareRecord, error) {
	all := s.readDirFiles()
	for entry, err := range datastore.QueryIter(ctx, s.shares, query.Query{}) {
		if err != nil {
			return nil, fmt.Errorf("%w: shares: %w", tapestry.ErrDatastore, err)
		}
		var r shareRecord
		if err := json.Unmarshal(entry.Value, &r); err != nil {
			return nil, fmt.Errorf("%w: share %s is corrupt: %w", tapestry.ErrDatastore, entry.Key, err)
		}
		all[r.Dir] = r
	}
	return all, nil
}

// restoreShares fills the share table. The file index has been restored.
func (s *Service) restoreShares(ctx context.Context) error {
	records, err := s.store.readShares(ctx)
	if err != nil {
		return err
	}
	for _, r := range records { // unordered: the shares are independent
		if err := s.restoreShare(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// restoreShare adds a share to the table. The stored manifest decides its version, because a crash
// or release 0.3.0 may have left the record behind.
func (s *Service) restoreShare(ctx context.Context, r shareRecord) error {
	path := s.store.manifestPath(r.Dir)
	manifest, readErr := input.ReadBytes(path, folder.MaxManifest)
	f := sharedFile{tapestry.GUIDFromBytes(manifest), path}
	for _, g := range []tapestry.GUID{f.guid, r.Current.GUID} { // They differ if the file is damaged.
		if err := s.relocateManifest(ctx, r.Dir, sharedFile{g, path}); err != nil {
			return err
		}
	}
	item, indexed := s.index.Lookup(f.guid, path)
	switch {
	case readErr != nil || !indexed:
		_, lost := s.index.Lookup(r.Current.GUID, path)
		if lost { // No manifest lists its files now.
			r.Pending = true
		}
		if !r.Shared.IsZero() { // The options remain for the next request.
			sh := s.newShare(r, nil)
			sh.lost = lost
			s.shares.put(sh)
		}
		return nil
	case f.guid == r.Current.GUID:
	case f.guid == r.Other.GUID:
		r.Current, r.Other = r.Other, r.Current
	default:
		r.Current = version{GUID: f.guid, Origin: originRelease}
		r.Shared = item.Changed()
		if err := s.store.writeShare(ctx, r); err != nil {
			return err
		}
	}
	s.shares.put(s.newShare(r, manifest))
	return nil
}

// relocateManifest corrects the file record of the manifest f of dir if the state directory has
// moved. That record has an absolute path, like those of all files.
func (s *Service) relocateManifest(ctx context.Context, dir string, f sharedFile) error {
	here, items := s.index.Split(f.guid, map[string]bool{f.path: true})
	i := slices.IndexFunc(items, func(i content.Item) bool { return strings.HasSuffix(i.Name, control.ManifestName(dir)) })
	if len(here) > 0 || i < 0 {
		return nil
	}
	old := items[i]
	items[i].Name = f.path
	s.index.Keep(f.guid, items)
	if err := s.store.write(ctx, items[i:i+1]); err != nil {
		return err
	}
	return s.store.replace(ctx, []content.Item{old}, items)
}
