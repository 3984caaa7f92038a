package state

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/feature/access"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	rosterFile = "roster.json" // exists from the first statement on
	signerFile = "signer.key"  // exists only on the signer
)

// rosterStore implements rostersync.Store for a state directory.
type rosterStore struct {
	dir  string
	disk *diskWaiter
}

// maxRosterFile is the size limit of the largest of the small files in a state directory, in bytes.
const maxRosterFile = 256 << 20

func (s rosterStore) String() string { return filepath.Join(s.dir, rosterFile) }

func (s rosterStore) Load() ([]byte, error) { return input.ReadBytes(s.String(), maxRosterFile) }

func (s rosterStore) Save(b []byte) error {
	return s.disk.do(func() error {
		if err := Stamp(s.dir, rosterFile); err != nil {
			return err
		}
		return writeFile(s.String(), b)
	})
}

// A signerKey is the key of an overlay's signer. It is read at each use, so that restoring it needs
// no restart.
type signerKey struct {
	dir     string // empty for a node in memory
	unsaved atomic.Pointer[crypto.PrivKey]
}

func (k *signerKey) path() string { return filepath.Join(k.dir, signerFile) }

func (k *signerKey) read() (crypto.PrivKey, error) {
	if key := k.unsaved.Load(); key != nil {
		return *key, nil
	}
	if k.dir == "" {
		return nil, fs.ErrNotExist
	}
	b, err := input.ReadBytes(k.path(), input.MaxKeyFile)
	if err != nil {
		return nil, err
	}
	key, err := crypto.UnmarshalPrivateKey(b)
	if err != nil || !isKeyPair(key) {
		return nil, fmt.Errorf("%s is damaged: restore it from a backup", k.path())
	}
	return key, nil
}

func (k *signerKey) generate() crypto.PrivKey {
	key, _, _ := crypto.GenerateEd25519Key(rand.Reader) // Fails only if the reader does.
	k.unsaved.Store(&key)
	return key
}

// save writes a generated key, and keeps the one of a former overlay beside it.
func (k *signerKey) save() error {
	key := k.unsaved.Load()
	if key == nil || k.dir == "" {
		return nil
	}
	b, err := crypto.MarshalPrivateKey(*key)
	if err != nil {
		return err
	}
	if err := k.retire(); err != nil {
		return err
	}
	if err := writeFile(k.path(), b); err != nil {
		return err
	}
	k.unsaved.Store(nil)
	return nil
}

// retire renames the saved key, if there is one.
func (k *signerKey) retire() error {
	if err := atomicfile.Rename(k.path(), k.path()+".old"); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Create gives a new overlay a secret, and makes this node its signer, in memory only.
func (o *Overlay) Create() {
	o.Secrets = []string{rand.Text()}
	o.Signer = rostersync.KeyID(o.signerKey.generate())
}

// BecomeSigner persists this node as the signer, with a new key unless it has one.
func (o *Overlay) BecomeSigner() (idspace.ID, error) {
	key, err := o.signerKey.read()
	if errors.Is(err, fs.ErrNotExist) {
		key = o.signerKey.generate()
	} else if err != nil {
		return idspace.ID{}, err
	}
	o.setSigner(rostersync.KeyID(key))
	if o.dir == "" {
		return o.Signer, nil
	}
	return o.Signer, o.SaveInfo()
}

// UseSigner takes the signer and the invitation from a token of the current overlay, and reports
// whether the OverlayInfo must be saved.
func (o *Overlay) UseSigner(t token.Token) (changed bool) {
	if !t.Signer.IsZero() && t.Signer != o.Signer {
		if o.keepsSigner(t) {
			logger.Warnw("ignoring the token's signer, which has been replaced", "signer", t.Signer)
			return false
		}
		o.setSigner(t.Signer)
		changed = true
	}
	if t.Invitation != "" && t.Invitation != o.Invitation {
		changed = changed || o.Unconfirmed || rostersync.IsStateless(t.Invitation) || rostersync.IsStateless(o.Invitation)
		o.Invitation = t.Invitation
	}
	return changed
}

// keepsSigner reports whether a token with another signer is out of date, like one that was left in
// a unit file.
func (o *Overlay) keepsSigner(t token.Token) bool {
	switch {
	case o.Signer.IsZero():
		return false
	case rostersync.IsLockedBy(rosterStore{dir: o.dir}, o.Signer):
		return true
	case t.Invitation != "": // Its signer has locked the overlay, and so is the final one.
		return false
	}
	key, err := o.signerKey.read()
	return (err == nil && rostersync.KeyID(key) == o.Signer) || slices.Contains(o.FormerSigners, t.Signer)
}

func (o *Overlay) setSigner(id idspace.ID) {
	if !o.Signer.IsZero() && o.Signer != id {
		o.FormerSigners = append(o.FormerSigners, o.Signer)
	}
	o.Signer = id
}

// Access returns the node's configuration for admissions and removals.
func (o *Overlay) Access() access.Config {
	cfg := access.Config{
		Signer: o.Signer, Invitation: o.Invitation, Key: o.signerKey.read, InMemory: o.dir == "",
		Stateless: o.dir == "" || os.Getenv("KUBERNETES_SERVICE_HOST") != "",
	}
	if o.dir != "" {
		cfg.Store = rosterStore{o.dir, o.disk}
	}
	return cfg
}
