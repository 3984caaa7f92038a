package daemon

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
)

var _ control.Sharer = (*api)(nil)

// Share implements control.Sharer. The manifest is published only if all files are.
func (a *api) Share(ctx context.Context, q control.ShareRequest) (control.ShareReply, error) {
	reply := control.ShareReply{Skipped: []control.Skipped{}, Open: len(a.d.access.By) == 0}
	m, skipped, err := listFolder(ctx, q)
	if err != nil {
		return reply, &control.Error{Code: control.BadRequest, Message: err.Error()}
	}
	for _, s := range skipped {
		reply.Skipped = append(reply.Skipped, control.Skipped(s))
	}
	files := map[string]*folder.Entry{}
	for i, e := range m.Entries {
		switch e.Kind {
		case folder.File:
			files[filepath.Join(q.Dir, filepath.FromSlash(e.Path))] = &m.Entries[i]
		case folder.Link:
			reply.Links++
		case folder.Dir:
			reply.Directories++
		}
	}
	if err := a.publishEntries(ctx, files); err != nil {
		return reply, err
	}
	for _, e := range files {
		reply.Files, reply.Size = reply.Files+1, reply.Size+e.Size
	}
	manifest, err := m.Encode()
	if err == nil && q.Manifest != nil && !slices.Equal(manifest, q.Manifest) {
		err = errors.New("its files have changed")
	}
	if err != nil {
		return reply, err
	}
	reply.GUID = tapestry.GUIDFromBytes(manifest)
	return reply, a.publishManifest(ctx, q.Dir, manifest)
}

// listFolder returns the entries that q asks to share.
func listFolder(ctx context.Context, q control.ShareRequest) (m *folder.Manifest, skipped []folder.Skipped, err error) {
	if err := publishable(q.Dir); err != nil {
		return nil, nil, err
	}
	if info, err := os.Stat(q.Dir); err == nil && !info.IsDir() {
		return nil, nil, fmt.Errorf("%s is not a directory: use tapestry publish for a file", q.Dir)
	}
	if q.Manifest != nil {
		m, err = folder.Decode(q.Manifest)
		return m, nil, err
	}
	m, skipped, err = folder.Scan(ctx, q.Dir, q.Exclude, func(dir string) string {
		if isStateDir(dir) {
			return "it is the state directory of a daemon"
		}
		return ""
	})
	if err != nil {
		return nil, nil, err
	}
	for i := range m.Entries { // Sizes are filled in with the hashes, with which they must agree.
		m.Entries[i].Size = 0
	}
	_, err = m.Encode() // Check the limits before anything is published.
	return m, skipped, err
}

// publishEntries publishes files, given by path, and fills in their sizes and hashes.
func (a *api) publishEntries(ctx context.Context, files map[string]*folder.Entry) error {
	if len(files) == 0 {
		return nil
	}
	published, err := a.Publish(ctx, control.PublishRequest{Paths: slices.Sorted(maps.Keys(files))})
	if err != nil {
		return err
	}
	if len(published.Failed) > 0 {
		first := published.Failed[0]
		return fmt.Errorf("the folder is not shared, because %d of its files could not be published; the first is %s: %s",
			len(published.Failed), first.Path, first.Reason)
	}
	guids := map[tapestry.GUID]map[string]bool{}
	for _, o := range published.Placed {
		if guids[o.GUID] == nil {
			guids[o.GUID] = map[string]bool{}
		}
		guids[o.GUID][o.Path] = true
	}
	hashed := 0
	for g, paths := range guids {
		items, _ := a.d.index.Split(g, paths)
		for _, item := range items {
			if e := files[item.Name]; e != nil && item.SHA256 != nil {
				e.Size, e.SHA256, hashed = item.Size, [32]byte(item.SHA256), hashed+1
			}
		}
	}
	if hashed != len(files) {
		return errors.New("the folder has changed while it was read: share it again")
	}
	return nil
}
