package state

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// copiedFiles are the files that a running node has no need to read again, but its next start
// does. The signer's key may be moved away on purpose, so it is missing only together with the key.
var copiedFiles = []string{formatsFile, keyFile, secretFile, OverlayFile, rosterFile, restrictionsFile, signerFile}

// signerGrace is how long the copy of the signer's key is kept after only that file has gone.
const signerGrace = 10 * time.Second

// FoldersDir is the directory for the lists of shared folders.
const FoldersDir = "folders"

// SecretPath returns the path of the secret in a state directory.
func SecretPath(dir string) string { return filepath.Join(dir, secretFile) }

// An Inventory notices what is deleted from the state directory of a running node, and keeps copies
// of the small files. It is safe for concurrent use.
type Inventory struct {
	dir string

	mu     sync.Mutex
	copies map[string]fileCopy
	lock   fs.FileInfo // the file that this process has locked
	store  fs.FileInfo // the lock file of the datastore; nil if there has been none
	unlock func() error

	otherKey   bool // the key file differs from its copy
	hadFolders bool
	signerGone time.Time // since when only the signer's key is missing
}

type fileCopy struct {
	info fs.FileInfo
	data []byte
}

// NewInventory records the contents of dir, which must be locked, and whose datastore must be open.
func NewInventory(dir string) *Inventory {
	v := &Inventory{dir: dir, copies: map[string]fileCopy{}, unlock: func() error { return nil }}
	v.lock, _ = os.Stat(filepath.Join(dir, lockFile)) // Without it, KeepLock does nothing.
	v.store, _ = os.Stat(v.storeLock())
	v.Missing()
	return v
}

func (v *Inventory) storeLock() string { return filepath.Join(StorePath(v.dir), "LOCK") }

// isGone reports whether path no longer names the file that info describes. Other errors prove
// nothing.
func isGone(path string, info fs.FileInfo) bool {
	now, err := os.Stat(path)
	return info != nil && (errors.Is(err, fs.ErrNotExist) || (err == nil && !os.SameFile(info, now)))
}

// KeepLock locks the directory again if the lock file is gone. It creates the directory if need be.
func (v *Inventory) KeepLock() (renewed bool, _ error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	path := filepath.Join(v.dir, lockFile)
	if !isGone(path, v.lock) {
		return false, nil
	}
	if err := os.MkdirAll(v.dir, 0o700); err != nil {
		return false, err
	}
	unlock, err := lockDir(v.dir)
	if err != nil {
		return false, err
	}
	_ = v.unlock() // Its file is gone.
	v.unlock = unlock
	v.lock, err = os.Stat(path)
	return true, err
}

// HasLostStore reports whether the datastore has been deleted. Writes to it then still succeed, but
// do not outlast the process.
func (v *Inventory) HasLostStore() bool { return isGone(v.storeLock(), v.store) }

// Missing returns the names of the files that Restore would write, and updates the other copies.
func (v *Inventory) Missing() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Sorted(maps.Keys(v.refresh()))
}

// refresh returns the copies of the missing files. The caller holds v.mu.
func (v *Inventory) refresh() map[string]fileCopy {
	missing := map[string]fileCopy{}
	for _, name := range copiedFiles {
		path := filepath.Join(v.dir, name)
		info, err := os.Stat(path)
		last, known := v.copies[name]
		_, linkErr := os.Lstat(path) // The target of a link is not this node's to write.
		switch {
		case errors.Is(linkErr, fs.ErrNotExist) && known:
			missing[name] = last
		case err != nil || !info.Mode().IsRegular():
		case !known || !os.SameFile(info, last.info) || !info.ModTime().Equal(last.info.ModTime()) || info.Size() != last.info.Size():
			data, err := input.ReadBytes(path, maxRosterFile)
			if name == keyFile && known { // The running node keeps its identity.
				v.otherKey = err == nil && !bytes.Equal(data, last.data)
			} else if err == nil && !isBlank(data) {
				v.copies[name] = fileCopy{info, data}
			}
		}
	}
	v.excuseSigner(missing)
	return missing
}

// excuseSigner removes the signer's key from missing unless the node's key is missing too.
func (v *Inventory) excuseSigner(missing map[string]fileCopy) {
	last, signer := missing[signerFile]
	if _, key := missing[keyFile]; key || !signer {
		v.signerGone = time.Time{}
		return
	}
	delete(missing, signerFile)
	if v.signerGone.IsZero() {
		v.signerGone = time.Now()
		// A node that leaves its own overlay retires the key, which is no loss.
		retired, _ := input.ReadBytes(filepath.Join(v.dir, signerFile+".old"), input.MaxKeyFile)
		if !bytes.Equal(retired, last.data) {
			logger.Warnw("signer.key is gone, so this host cannot invite or remove until the file is back", "dir", v.dir)
		}
	} else if time.Since(v.signerGone) > signerGrace {
		delete(v.copies, signerFile)
	}
}

// HasOtherKey reports whether the key file has been replaced.
func (v *Inventory) HasOtherKey() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.otherKey = false
	v.refresh()
	return v.otherKey
}

// HasLostFolders reports whether FoldersDir has been deleted.
func (v *Inventory) HasLostFolders() bool {
	_, err := os.Stat(filepath.Join(v.dir, FoldersDir))
	v.mu.Lock()
	defer v.mu.Unlock()
	v.hadFolders = v.hadFolders || err == nil
	return v.hadFolders && errors.Is(err, fs.ErrNotExist)
}

// ForgetSecret discards the copy of the secret, for a node that has it from another file.
func (v *Inventory) ForgetSecret() {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.copies, secretFile)
}

// Restore writes the missing files again, and returns their names.
func (v *Inventory) Restore() (names []string, err error) {
	if _, err := v.KeepLock(); err != nil {
		return nil, err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	missing := v.refresh()
	for _, name := range copiedFiles {
		if c, ok := missing[name]; ok {
			if err := writeFile(filepath.Join(v.dir, name), c.data); err != nil {
				return names, err
			}
			names = append(names, name)
		}
	}
	return names, nil
}

// Close releases the lock that KeepLock has taken, if any.
func (v *Inventory) Close() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.unlock()
}
