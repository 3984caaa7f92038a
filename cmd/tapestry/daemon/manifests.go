package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
	"github.com/tapestry-dolr/tapestry/internal/atomicfile"
)

// dirSuffix marks the file beside a stored manifest that holds the path of the shared directory.
const dirSuffix = ".dir"

// A sharedFile is a file that a manifest lists.
type sharedFile struct {
	guid tapestry.GUID
	path string
}

func (d *Daemon) manifestPath(dir string) string {
	path := filepath.Join(d.cfg.State, control.ManifestName(dir))
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

// describe is like objectOf, but names the directory of a manifest.
func (d *Daemon) describe(item content.Item) control.Object {
	o := objectOf(item)
	if filepath.Base(filepath.Dir(item.Name)) != filepath.Dir(control.ManifestName("")) {
		return o
	}
	if dir, err := os.ReadFile(item.Name + dirSuffix); err == nil && d.manifestPath(string(dir)) == item.Name {
		o.Folder = string(dir)
	}
	return o
}

// fileOf returns the file that an entry of the manifest of dir stands for.
func fileOf(dir string, e folder.Entry) sharedFile {
	return sharedFile{tapestry.GUID(e.SHA256[:]), filepath.Join(dir, filepath.FromSlash(e.Path))}
}

// A storedManifest is the manifest of a directory that is, or was, shared.
type storedManifest struct {
	sharedFile
	dir  string
	text []byte
}

// storedManifests returns the manifests that are published. It skips those that cannot be read,
// which cannot be served either.
func (d *Daemon) storedManifests() (all []storedManifest) {
	base := filepath.Dir(d.manifestPath("/"))
	entries, _ := os.ReadDir(base)
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), dirSuffix)
		if !ok {
			continue
		}
		path := filepath.Join(base, name)
		dir, dirErr := os.ReadFile(path + dirSuffix)
		text, err := os.ReadFile(path)
		if f := (sharedFile{tapestry.GUIDFromBytes(text), path}); err == nil && dirErr == nil && d.serves(f) {
			all = append(all, storedManifest{f, string(dir), text})
		}
	}
	return all
}

func (d *Daemon) serves(f sharedFile) bool {
	named, _ := d.index.Split(f.guid, map[string]bool{f.path: true})
	return len(named) > 0
}

// unneeded returns those of files that are published, and that none of the manifests lists.
func (d *Daemon) unneeded(files []sharedFile, manifests []storedManifest) (objects []control.Object) {
	if len(files) == 0 {
		return nil
	}
	unlisted := make(map[sharedFile]bool, len(files))
	for _, f := range files {
		unlisted[f] = true
	}
	for _, m := range manifests {
		for e := range folder.Files(m.text) {
			delete(unlisted, fileOf(m.dir, e))
		}
	}
	for _, f := range files {
		if unlisted[f] && d.serves(f) {
			objects = append(objects, control.Object{GUID: f.guid, Path: f.path})
		}
	}
	return objects
}

// filesOfFolders returns the published files in the directories whose manifests q withdraws, except
// for those that q names or that other folders need.
func (a *api) filesOfFolders(q control.UnpublishRequest) []control.Object {
	var files []sharedFile
	remaining := slices.DeleteFunc(a.d.storedManifests(), func(m storedManifest) bool {
		withdrawn := slices.Contains(q.GUIDs, m.guid) || slices.ContainsFunc(q.Files, func(o control.Object) bool { return o.Path == m.path })
		if withdrawn {
			const separator = string(filepath.Separator)
			prefix := strings.TrimSuffix(m.dir, separator) + separator
			for _, item := range a.d.index.Select(func(name string) bool { return strings.HasPrefix(name, prefix) }) {
				files = append(files, sharedFile{item.GUID, item.Name})
			}
		}
		return withdrawn
	})
	named := map[tapestry.GUID]bool{}
	for _, g := range q.GUIDs {
		named[g] = true
	}
	return a.d.unneeded(slices.DeleteFunc(files, func(f sharedFile) bool { return named[f.guid] }), remaining)
}

// publishManifest stores and publishes the manifest of dir. It withdraws the former one, with the
// files that no folder lists any longer.
func (a *api) publishManifest(ctx context.Context, dir string, manifest []byte) error {
	a.d.shareMu.Lock()
	defer a.d.shareMu.Unlock()
	path, stored := a.d.manifestPath(dir), a.d.storedManifests()
	if i := slices.IndexFunc(stored, func(m storedManifest) bool { return m.path == path }); i >= 0 && !slices.Equal(stored[i].text, manifest) {
		former := stored[i]
		var removed []sharedFile
		for e := range folder.Removed(former.text, manifest) {
			removed = append(removed, fileOf(dir, e))
		}
		// The manifest goes last, so that another attempt still finds the files.
		for _, files := range [][]control.Object{a.d.unneeded(removed, slices.Delete(stored, i, i+1)), {{GUID: former.guid, Path: path}}} {
			reply, err := a.withdraw(ctx, control.UnpublishRequest{Files: files})
			if err == nil && len(reply.Failed) > 0 {
				err = errors.New(reply.Failed[0].Reason)
			}
			if err != nil {
				return fmt.Errorf("withdrawing the folder's former version: %w", err)
			}
		}
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), atomicfile.Write(path+dirSuffix, []byte(dir)), atomicfile.Write(path, manifest)); err != nil {
		return err
	}
	item, err := content.Hash(osFS{}, path)
	if err != nil {
		return err
	}
	reply, err := a.publishItems(ctx, []content.Item{item}, a.d.index.Select(func(name string) bool { return name == path }))
	if err == nil && len(reply.Failed) > 0 {
		err = errors.New(reply.Failed[0].Reason)
	}
	return err
}
