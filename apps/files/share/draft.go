package share

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A draft is the next version of a share. Making one reads the disk, but changes nothing.
type draft struct {
	folder.Listing
	record   shareRecord
	items    listing // the files that have been hashed
	manifest []byte
	unlisted bool // some entries could not even be listed

	outdated   []sharedFile // the files of the index that were in the directory, but not unchanged
	generation int          // of the index then
}

// keep adds the file at the path p of the manifest to d.items if it is unchanged, and returns its
// digest.
func (d *draft) keep(cache hashCache, p string, info fs.FileInfo) (sum [32]byte, ok bool) {
	item, ok := cache.match(osFS{}, folder.PathIn(d.record.Dir, p), info)
	if !ok {
		return sum, false
	}
	d.items = append(d.items, item)
	return [32]byte(item.SHA256), true
}

func needsHash(e folder.Entry) bool { return e.Kind == folder.File && e.SHA256 == [32]byte{} }

// listFolder returns a draft with the options and the entries that q asks for. former may be nil.
func (s *Service) listFolder(ctx context.Context, q control.ShareRequest, former *sharedFolder) (*draft, error) {
	if err := s.publishable(q.Dir); err != nil {
		return nil, err
	}
	if info, err := os.Stat(q.Dir); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory: use tapestry publish for a file", q.Dir)
	}
	r, err := s.newRecord(q)
	if err != nil {
		return nil, err
	}
	if former != nil {
		r.Withdrawn = slices.DeleteFunc(slices.Clone(former.Withdrawn), isAbsent)
	}
	d := &draft{record: r, generation: s.watch.advance(0)}
	indexed := s.indexedIn(r.Dir)
	d.items = make(listing, 0, len(indexed))
	cache := hashCache{indexed}
	if earlier := s.shares.unpublished.Load(); earlier != nil {
		cache.known = slices.Concat(indexed, *earlier)
		cache.known.sort()
	}
	if q.Manifest != nil {
		err = s.listManifest(ctx, d, q, cache, folder.IsOwn(q.Dir))
	} else if err = s.scan(ctx, d, cache, cache.newScreen(q.Credentials)); err == nil && former != nil && !q.Force {
		err = former.checkMounted(r, d.Manifest)
	}
	d.items.sort()
	d.outdated = indexed.without(d.items).files()
	return d, err
}

// scan gives d the entries of its directory.
func (s *Service) scan(ctx context.Context, d *draft, cache hashCache, screen *folder.Screen) (err error) {
	scanner := folder.Scanner{Exclude: d.record.Exclude, Include: d.record.Include, Screen: screen, SkipDir: s.skipDir, FollowLinks: d.record.FollowLinks, Expected: len(cache.known)}
	scanner.Known = func(p string, info fs.FileInfo) ([32]byte, bool) { return d.keep(cache, p, info) }
	d.Listing, err = scanner.Scan(ctx, d.record.Dir)
	d.unlisted = len(d.Unreadable) > 0
	return cmp.Or(err, sensitiveError(d.Sensitive))
}

func (s *Service) skipDir(dir string) string {
	if s.cfg.IsStateDir(dir) {
		return "it is the state directory of a daemon"
	}
	return ""
}

// listManifest gives d the entries of q.Manifest. As after a scan, only the files in d.items have
// digests. If the directory is the daemon's own, it does not examine small files again: the client
// has just compared them with the manifest, and a file is checked whenever it is served. With an
// outdated inode, that check would take long for a large file.
func (s *Service) listManifest(ctx context.Context, d *draft, q control.ShareRequest, cache hashCache, own bool) (err error) {
	if d.Manifest, err = folder.Decode(q.Manifest); err != nil {
		return err
	}
	allowed := map[string]bool{}
	for i, e := range d.Entries {
		d.Entries[i].SHA256 = [32]byte{}
		name := folder.PathIn(q.Dir, e.Path)
		switch item, ok := cache.recall(name, e); {
		case !ok || ctx.Err() != nil:
		case own && e.Size <= transfer.ChunkSize:
			d.items = append(d.items, item)
			d.Entries[i].SHA256 = e.SHA256
		default:
			if info, err := s.statPublishable(name, allowed); err == nil && info.Size() == e.Size {
				d.Entries[i].SHA256, _ = d.keep(cache, e.Path, info)
			}
		}
	}
	return folder.CheckHints(d.HintCount(), q.Hints.Modes, q.Hints.Times)
}

// newRecord returns a record with the options of q, and those that its directory was shared with
// before, under any of its names.
func (s *Service) newRecord(q control.ShareRequest) (shareRecord, error) {
	resolved, err := filepath.EvalSymlinks(q.Dir)
	if err != nil {
		return shareRecord{}, err
	}
	r := shareRecord{Dir: q.Dir, Resolved: resolved, Mounts: parseMounts(readMountTable(), resolved), Shared: time.Now(), Exclude: slices.Clone(q.Exclude)}
	r.Include = slices.Clone(q.Include)
	for _, sh := range s.shares.all() {
		if q.Reset || (sh.Dir != r.Dir && sh.Resolved != resolved) {
			continue
		}
		r.Exclude = append(r.Exclude, sh.Exclude...)
		r.Include = append(r.Include, sh.Include...)
		if q.Manifest != nil && r.Omitted == nil { // No scan follows.
			r.Omitted = sh.Omitted
		}
		if sh.Dir == r.Dir && q.Manifest == nil { // A download may have brought links to anywhere.
			r.FollowLinks = sh.FollowLinks
		}
	}
	if q.FollowLinks != nil {
		r.FollowLinks = *q.FollowLinks
	}
	r.Exclude = slices.Compact(slices.Sorted(slices.Values(r.Exclude)))
	r.Include = slices.Compact(slices.Sorted(slices.Values(r.Include)))
	return r, nil
}

// hashFiles fills in the sizes and hashes that d lacks, and moves the files that cannot be read to
// d.Unreadable.
func (s *Service) hashFiles(ctx context.Context, disk fs.StatFS, d *draft) error {
	s.shares.unpublished.Store(nil)
	defer func() { d.items.sort() }()
	files := newProgressFS(ctx, disk)
	for _, e := range d.Entries {
		files.done.Total += e.Size
	}
	var unchanged int64
	for _, item := range d.items {
		unchanged += item.Size
	}
	files.advance(unchanged)
	d.items = slices.Grow(d.items, len(d.Entries)-len(d.items))
	allowed := map[string]bool{}
	kept := d.Entries[:0]
	emptied := map[string]bool{".": true}
	for _, e := range d.Entries {
		if !needsHash(e) {
			kept = append(kept, e)
			continue
		}
		var item content.Item
		name := folder.PathIn(d.record.Dir, e.Path)
		_, err := s.statPublishable(name, allowed)
		if err == nil {
			item, err = hashCache{}.hash(files, name)
		}
		if ctx.Err() != nil {
			return fmt.Errorf("reading %s: %w", name, ctx.Err())
		}
		if err == nil {
			e.Size = item.Size
			e.SHA256 = [32]byte(item.SHA256)
			kept = append(kept, e)
			d.items = append(d.items, item)
			continue
		}
		d.AddUnreadable(e.Path, err)
		if parent := path.Dir(e.Path); !emptied[parent] { // Encode omits it unless it is empty.
			emptied[parent] = true
			kept = append(kept, folder.Entry{Path: parent, Kind: folder.Dir})
		}
	}
	d.Entries = kept
	return nil
}

// statPublishable is like os.Lstat followed by publishable, but checks each directory once and then
// adds it to allowed.
func (s *Service) statPublishable(name string, allowed map[string]bool) (fs.FileInfo, error) {
	info, err := os.Lstat(name)
	switch dir := filepath.Dir(name); {
	case err != nil:
	case !info.Mode().IsRegular():
		err = s.publishable(name)
	case !allowed[dir]:
		err = s.publishable(dir)
		allowed[dir] = err == nil
	}
	return info, err
}

// encode gives a draft whose files are hashed its manifest and its hints.
func (d *draft) encode(ctx context.Context, q control.ShareRequest) (err error) {
	slices.SortFunc(d.Unreadable, func(a, b folder.Skipped) int { return strings.Compare(a.Path, b.Path) })
	if len(d.Unreadable) > 0 && !q.SkipUnreadable {
		return d.unreadableError(q)
	}
	d.manifest, err = d.Encode()
	if err == nil && len(d.Unreadable) > 0 { // Restore the canonical order.
		d.Manifest, err = folder.Decode(d.manifest)
	}
	if err != nil {
		return control.Errorf(control.BadRequest, "%v", err)
	}
	v := version{GUID: tapestry.GUIDFromBytes(d.manifest), Hints: q.Hints, Origin: originCopy}
	if q.Manifest == nil {
		for _, p := range d.Omitted() {
			d.record.Omitted = append(d.record.Omitted, []byte(p))
		}
		for _, p := range d.Followed {
			d.record.Followed = append(d.record.Followed, []byte(p))
		}
		v.Origin = originScan
		v.Hints.Modes, v.Hints.Times, err = folder.ReadHints(ctx, q.Dir, d.Manifest)
	} else if !slices.Equal(d.manifest, q.Manifest) {
		err = errors.New("its files have changed")
	}
	d.record.Current = v
	return err
}

// maxListText bounds the list of entries in an error, in bytes.
const maxListText = 128 << 10

// listEntries returns a line for each entry, and begins with a line break.
func listEntries(entries []folder.Skipped) string {
	var text strings.Builder
	for i, e := range entries {
		if text.Len() > maxListText {
			fmt.Fprintf(&text, "\n  and %d more", len(entries)-i)
			break
		}
		fmt.Fprintf(&text, "\n  %q: %s", e.Path, e.Reason)
	}
	return text.String()
}

func (d *draft) unreadableError(q control.ShareRequest) error {
	text := fmt.Sprintf("the folder is not shared, because %d of its entries cannot be read", len(d.Unreadable))
	if q.Manifest == nil {
		text += " (--skip-unreadable or --exclude leaves them out)"
	}
	text += ":" + listEntries(d.Unreadable)
	if d.unlisted || len(d.items) == 0 {
		return &control.Error{Code: control.BadRequest, Message: text}
	}
	return errors.New(text)
}

// reply describes a draft.
func (d *draft) reply() control.ShareReply {
	a := control.ShareReply{
		GUID: d.record.Current.GUID, Skipped: []control.Skipped{}, OutsideLinks: d.OutsideLinks,
		Exclude: d.record.Exclude, Include: d.record.Include, FollowLinks: d.record.FollowLinks,
	}
	for _, e := range d.Skipped {
		a.Skipped = append(a.Skipped, control.Skipped(e))
	}
	for _, e := range d.Unreadable {
		a.Unreadable = append(a.Unreadable, control.Skipped(e))
	}
	for _, e := range d.Entries {
		switch e.Kind {
		case folder.File:
			a.Files++
			a.Size += e.Size
		case folder.Link:
			a.Links++
		case folder.Dir:
			a.Directories++
		}
	}
	return a
}
