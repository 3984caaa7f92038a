package state

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The files in the state directory of a private overlay's member.
const (
	secretFile  = "secret"       // in the format of ReadSecrets
	OverlayFile = "overlay.json" // an OverlayInfo
)

// OverlayInfo is what a node remembers of its private overlay, so that later starts need no token,
// and never fall back to an open overlay.
type OverlayInfo struct {
	Network string   `json:"network,omitempty"`
	Seeds   []string `json:"seeds,omitempty"`
	// Token is the fingerprint of the last token. The same token is ignored at later starts, because
	// the secret may have been rotated since.
	Token string `json:"token,omitempty"`
	// Unconfirmed means that no join with the token has succeeded yet.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// InUse has the digests of the secrets that were last in effect, if there is a Token or they are
	// External. It identifies the overlay, and keeps that token from bringing back a retired secret.
	InUse []string `json:"in_use,omitempty"`
	// External means that the secret last came from --secret-file. The one in the state directory, if
	// any, may have been retired since.
	External bool `json:"external,omitempty"`
	// ExternalPath is the absolute path of that file, if it is known.
	ExternalPath string `json:"external_path,omitempty"`
	// Signer is the ID of the key that signs the roster, if the node knows one.
	Signer idspace.ID `json:"signer,omitzero"`
	// FormerSigners have been replaced, so their old tokens must not bring them back.
	FormerSigners []idspace.ID `json:"former_signers,omitempty"`
	// Invitation is the code in the token. It is saved only while the token is Unconfirmed, or if
	// the host needs it at every start.
	Invitation string `json:"invitation,omitempty"`
}

// An Overlay is a node's membership of an overlay with a shared secret.
type Overlay struct {
	OverlayInfo
	Secrets []string // nil if the overlay has none
	Path    string   // the file that has the secrets
	// Provisional means that the state directory has the secret of an unconfirmed token, and no other.
	Provisional bool
	// HasInfo and HasSecret report what ReadOverlay has found in the state directory.
	HasInfo, HasSecret bool
	// SecretDamaged is set by Inspect.
	SecretDamaged bool
	// Abandoned means that the node leaves its own overlay, so SaveInfo retires the signer's key.
	Abandoned bool

	dir        string
	disk       *diskWaiter // nil in a daemon, which has a deadline for its exit instead
	signerKey  *signerKey
	infoDamage error // why OverlayFile cannot be parsed
	infoLost   bool  // ReadOverlay found OverlayFile damaged, or only a secret
}

// ReadOverlay returns the overlay that is saved in dir, without its secrets. The caller must call
// Inspect, and check Damage unless it has the secrets from another source.
func ReadOverlay(dir string) (o Overlay, err error) {
	o = Overlay{dir: dir, signerKey: &signerKey{dir: dir}, Path: SecretPath(dir)}
	o.HasInfo, err = readJSON(filepath.Join(dir, OverlayFile), &o.OverlayInfo)
	_, statErr := os.Stat(o.Path)
	o.HasSecret = !errors.Is(statErr, fs.ErrNotExist) && !o.External
	o.Provisional = o.Unconfirmed
	if isDamage(err) {
		o.infoDamage, err = err, nil
	}
	o.infoLost = o.infoDamage != nil || (o.HasSecret && !o.HasInfo)
	return o, err
}

// LoadSecrets reads the saved secrets.
func (o *Overlay) LoadSecrets() (err error) {
	o.Secrets, err = ReadSecrets(o.Path)
	return withAdvice(o.dir, err)
}

// UseToken replaces the overlay, in memory only, with that of an unconfirmed token.
func (o *Overlay) UseToken(t token.Token) error {
	o.Secrets = t.Secrets
	if saved, _ := ReadSecrets(o.Path); !o.sharesSecret(saved) && !o.hasUsed(&t) { // It may be another overlay.
		o.OverlayInfo = OverlayInfo{}
	}
	o.useInfo(t)
	o.Unconfirmed = true
	return records.CheckSecrets(t.Secrets)
}

// useInfo replaces the OverlayInfo with that of a token, except for what it knows of signers.
func (o *Overlay) useInfo(t token.Token) {
	o.OverlayInfo = OverlayInfo{Network: t.Network, Seeds: t.Seeds, Token: t.Fingerprint(), Signer: o.Signer, FormerSigners: o.FormerSigners}
	o.UseSigner(t)
}

// NoteSecrets updates InUse, and reports whether that has changed and must be saved.
func (o *Overlay) NoteSecrets() (changed bool) {
	if (o.Token == "" && !o.External) || o.Unconfirmed {
		return false
	}
	before := o.InUse
	o.InUse = nil
	for _, s := range o.Secrets {
		o.InUse = append(o.InUse, digestOf(s))
	}
	return !slices.Equal(before, o.InUse)
}

// isRetired reports whether secret is known to be no longer in effect.
func (o *Overlay) isRetired(secret string) bool {
	return len(o.InUse) > 0 && !slices.Contains(o.InUse, digestOf(secret))
}

func digestOf(secret string) string {
	sum := sha256.Sum256([]byte("tapestry secret in use\n" + secret))
	return hex.EncodeToString(sum[:8])
}

// hasUsed reports whether t is the token with which the node has last joined.
func (o *Overlay) hasUsed(t *token.Token) bool {
	return t != nil && t.Fingerprint() == o.Token && !o.Unconfirmed
}

// Recognizes reports whether t may be a token of the saved overlay: it has one of its secrets, or
// its signer, which outlasts a rotation. That is also true if nothing is left to compare it with.
func (o *Overlay) Recognizes(t token.Token) bool {
	var saved []string
	if !o.SecretDamaged {
		saved, _ = ReadSecrets(o.Path) // The file may be missing.
	}
	isKnown := func(secret string) bool {
		return slices.Contains(saved, secret) || slices.Contains(o.InUse, digestOf(secret))
	}
	if o.hasUsed(&t) || slices.ContainsFunc(t.Secrets, isKnown) {
		return true
	}
	if !t.Signer.IsZero() && !o.Signer.IsZero() {
		return t.Signer == o.Signer
	}
	return saved == nil && o.InUse == nil && !o.External
}

// NetworkFor returns the overlay's name, which the setting must not contradict unless it has its
// default value.
func (o *Overlay) NetworkFor(setting, byDefault string) (string, error) {
	switch {
	case o.Network == "" || o.Network == setting:
		return setting, nil
	case setting == byDefault:
		return o.Network, nil
	}
	return "", fmt.Errorf("%w: network: %q, but the private overlay is named %q: omit the setting, or use another state directory",
		overlay.ErrOption, setting, o.Network)
}

// OtherSeeds returns the token's seeds without the host's own addresses. Another site may use the
// same private address. If the other seeds were down, the node would take itself for the only one.
func (o *Overlay) OtherSeeds(own []multiaddr.Multiaddr) []string {
	short := addrs.ShortForms(own)
	return slices.DeleteFunc(slices.Clone(o.Seeds), func(s string) bool { return slices.Contains(short, s) })
}

// Save writes the secrets and the OverlayInfo. If that replaces a different secret that has worked,
// Save returns the path of a backup.
func (o *Overlay) Save() (backup string, err error) {
	if o.SecretDamaged {
		if err := keepDamaged(o.Path); err != nil {
			return "", err
		}
	} else if old, err := input.ReadBytes(o.Path, input.MaxFile); err == nil && !bytes.Equal(old, secretText(o.Secrets)) && !o.Provisional {
		backup = o.Path + ".old"
		if err := writeFile(backup, old); err != nil {
			return "", err
		}
	}
	if err := writeFile(o.Path, secretText(o.Secrets)); err != nil {
		return backup, err
	}
	if o.SecretDamaged {
		logger.Warnw("replaced a damaged file", "path", o.Path)
		o.SecretDamaged = false
	}
	o.NoteSecrets()
	return backup, o.SaveInfo()
}

// SaveInfo writes the OverlayInfo, and the signer's key if that is new.
func (o *Overlay) SaveInfo() error {
	if o.Abandoned {
		if err := o.signerKey.retire(); err != nil {
			return err
		}
		o.Abandoned = false
	}
	if err := o.signerKey.save(); err != nil {
		return err
	}
	path := filepath.Join(o.dir, OverlayFile)
	if o.infoDamage != nil {
		if err := keepDamaged(path); err != nil {
			return err
		}
	}
	info := o.OverlayInfo
	if !info.Unconfirmed && !rostersync.IsStateless(info.Invitation) {
		info.Invitation = ""
	}
	if err := writeJSON(path, info); err != nil {
		return err
	}
	if o.infoDamage != nil {
		logger.Warnw("replaced a damaged file", "path", path)
		o.infoDamage = nil
	}
	return Stamp(o.dir)
}

// Discard deletes the saved overlay if it is provisional.
func (o *Overlay) Discard() error {
	if !o.Provisional {
		return nil
	}
	return errors.Join(os.Remove(o.Path), os.Remove(filepath.Join(o.dir, OverlayFile)))
}
