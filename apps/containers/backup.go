package containers

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"syscall"

	"github.com/gofrs/flock"
)

const backupName = "tapestry-mirror-backup.json"

// backup records how to undo an installation. It is written before the files that it describes and
// removed after them, so an interruption at any point can be undone.
type backup struct {
	Files map[string]savedFile `json:"files"`       // by resolved name
	Dirs  []string             `json:"directories"` // created by the installation
}

type savedFile struct {
	Original []byte `json:"original"` // nil if the file did not exist
	Mirror   string `json:"mirror"`
	// Installed lists the SHA-256 of the texts that were derived from Original. A file with another
	// hash has been edited. There are two while one installation replaces another.
	Installed []string `json:"installed"`
}

func digest(text []byte) string { return fmt.Sprintf("%x", sha256.Sum256(text)) }

// transaction is a change to the configuration of one runtime.
type transaction struct {
	runtime  runtime
	tree     *tree
	lock     *flock.Flock
	name     string // resolved name of the backup
	backup   backup
	original map[string][]byte // the files that refer to the mirror, as they would be without it
	edited   []string          // the files that were edited after the installation
}

// begin locks the runtime's configuration, and removes the mirror from it in memory.
func (p Puller) begin(o Options) (*transaction, error) {
	t := newTree(o.Root)
	rt, err := p.open(t, o)
	if err != nil {
		return nil, err
	}
	tx := &transaction{runtime: rt, tree: t, backup: backup{Files: map[string]savedFile{}}}
	dirs := rt.backupDirs()
	locked := dirs[0]
	for locked != "/" && !t.exists(locked) {
		locked = path.Dir(locked)
	}
	// Locking a directory leaves no file behind. Where that is unsupported, go on without the lock.
	tx.lock = flock.New(t.osPath(locked), flock.SetFlag(os.O_RDONLY))
	_ = tx.lock.Lock()

	i := slices.IndexFunc(dirs, func(dir string) bool { return t.exists(path.Join(dir, backupName)) })
	tx.name = t.resolve(path.Join(dirs[max(i, 0)], backupName))
	if err = tx.load(); err == nil {
		err = tx.restore()
	}
	if err != nil {
		tx.unlock()
		return nil, err
	}
	return tx, nil
}

func (tx *transaction) unlock() { _ = tx.lock.Close() }

func (tx *transaction) load() error {
	text, err := tx.tree.read(tx.name)
	if text == nil || err != nil {
		return err
	}
	if err := json.Unmarshal(text, &tx.backup); err != nil {
		return fmt.Errorf("the backup %s is corrupt: %w; delete it to continue without it", tx.tree.display(tx.name), err)
	}
	return nil
}

// restore removes the mirror from all files of the tree.
func (tx *transaction) restore() error {
	names := slices.AppendSeq(tx.runtime.files(), maps.Keys(tx.backup.Files))
	for i, name := range names {
		names[i] = tx.tree.resolve(name)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if err := tx.restoreFile(name); err != nil {
			return fmt.Errorf("cannot remove the mirror from %s: %w", tx.tree.display(name), err)
		}
	}
	tx.original, tx.tree.created = maps.Clone(tx.tree.pending), tx.backup.Dirs
	return nil
}

func (tx *transaction) restoreFile(name string) error {
	text, err := tx.tree.read(name)
	if err != nil {
		return err
	}
	saved, listed := tx.backup.Files[name]
	switch {
	case text == nil || (listed && sameText(text, saved.Original)):
	case slices.Contains(saved.Installed, digest(text)):
		text = saved.Original
	default:
		if text, err = tx.runtime.strip(name, text, saved.Mirror); err != nil {
			return err
		}
		if listed {
			tx.edited = append(tx.edited, name)
		} else if text == nil { // released versions did not record the directories that they created
			for dir := path.Dir(name); path.Dir(dir) != "/"; dir = path.Dir(dir) {
				tx.backup.Dirs = append(tx.backup.Dirs, dir)
			}
		}
	}
	tx.tree.write(name, text)
	return nil
}

// commit writes the pending changes, and returns the files that changed.
func (tx *transaction) commit(mirror string) (changed []string, err error) {
	t := tx.tree
	for _, name := range t.copies { // before anything replaces or forgets their originals
		if _, err := t.store(name, t.pending[name], 0o644); err != nil {
			return nil, err
		}
		changed = append(changed, t.display(name))
	}
	final, err := tx.record(mirror)
	if err != nil {
		return nil, err
	}
	if err := tx.save(tx.backup.Files); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(t.pending)) {
		did, err := t.store(name, t.pending[name], 0o644)
		if errors.Is(err, syscall.EROFS) && !t.isHost() {
			return changed, fmt.Errorf("%w; mount that directory below %s (in the Helm chart, set containerd.hostsDir to the node's config_path)", err, t.root)
		}
		if err != nil {
			return changed, fmt.Errorf("%w; the change is incomplete: install or uninstall again", err)
		}
		if did {
			changed = append(changed, t.display(name))
		}
	}
	clear(t.pending)
	tx.removeEmptyDirs()
	if err := tx.save(final); err != nil {
		return changed, err
	}
	tx.removeEmptyDirs() // those that held the backup
	return changed, nil
}

// record extends the backup to cover the files both before and after the pending changes. It
// returns the entries that are needed afterwards.
func (tx *transaction) record(mirror string) (map[string]savedFile, error) {
	t, final := tx.tree, map[string]savedFile{}
	for name, text := range t.pending {
		current, err := t.readDisk(name)
		if err != nil {
			return nil, err
		}
		original, restored := tx.original[name]
		if !restored {
			original = current
		}
		if sameText(text, original) {
			continue
		}
		saved := savedFile{Original: original, Mirror: mirror, Installed: []string{digest(text)}}
		final[name] = saved
		if current != nil && !sameText(current, text) {
			saved.Installed = []string{digest(text), digest(current)}
		}
		tx.backup.Files[name] = saved
		tx.backup.Dirs = slices.Concat(tx.backup.Dirs, t.missingDirs(name), t.missingDirs(tx.name))
	}
	slices.Sort(tx.backup.Dirs)
	tx.backup.Dirs = slices.Compact(tx.backup.Dirs)
	return final, nil
}

// save writes a backup with these files, or removes it if there are none.
func (tx *transaction) save(files map[string]savedFile) (err error) {
	var text []byte
	if len(files) > 0 {
		if text, err = json.MarshalIndent(backup{files, tx.backup.Dirs}, "", "  "); err != nil {
			return err
		}
	}
	_, err = tx.tree.store(tx.name, text, 0o600) // the originals may contain credentials
	return err
}

func (tx *transaction) removeEmptyDirs() {
	for i, dir := range slices.Backward(tx.backup.Dirs) {
		info, err := os.Lstat(tx.tree.display(dir))
		if err != nil || (info.IsDir() && os.Remove(tx.tree.display(dir)) == nil) {
			tx.backup.Dirs = slices.Delete(tx.backup.Dirs, i, i+1)
		}
	}
}
