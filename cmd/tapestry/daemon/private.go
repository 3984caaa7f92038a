package daemon

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/token"
	"github.com/tapestry-dolr/tapestry/internal/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/input"
)

// The files in the state directory of a private overlay's member.
const (
	secretFile  = "secret"       // the secret from --private or --join, in the format of --secret-file
	overlayFile = "overlay.json" // an overlayState
)

// overlayState is what a daemon remembers of its private overlay, so that later starts need no
// flag, and never fall back to an open overlay.
type overlayState struct {
	Network string   `json:"network,omitempty"`
	Seeds   []string `json:"seeds,omitempty"`
	// Token is the fingerprint of the last token. The same token is ignored at later starts, because
	// the secret may have been rotated since.
	Token string `json:"token,omitempty"`
	// Unconfirmed means that no join with the token has succeeded yet.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// External means that the secret last came from --secret-file. The one in the state directory, if
	// any, may have been retired since.
	External bool `json:"external,omitempty"`
}

// privateOverlay is the daemon's membership of an overlay with a shared secret.
type privateOverlay struct {
	overlayState
	secrets []string // nil if the overlay has none
	path    string   // the file that has the secrets
	// provisional means that the state directory has the secret of an unconfirmed token, and no other.
	provisional bool
}

// openPrivateOverlay determines the overlay's secret, name and seeds from the settings and the
// state directory.
func (d *Daemon) openPrivateOverlay() (err error) {
	p := &d.private
	p.path = filepath.Join(d.cfg.State, secretFile)
	known, err := d.readOverlayState()
	if err != nil {
		return err
	}
	p.provisional = p.Unconfirmed
	t, err := readJoinToken(d.cfg)
	_, statErr := os.Stat(p.path)
	hasSecret := !errors.Is(statErr, fs.ErrNotExist) && !p.External
	replaceable := p.Unconfirmed || !hasSecret && !known
	switch {
	case err != nil:
		return err
	case t != nil && (t.Fingerprint() != p.Token || !hasSecret):
		err = d.useToken(*t, replaceable)
	case d.cfg.SecretFile != "":
		err = d.useSecretFile(known)
	case d.cfg.Private && t == nil && replaceable:
		err = d.createSecret()
	case hasSecret:
		if p.secrets, err = readSecretFile(p.path); err == nil {
			err = stampState(d.cfg.State)
		}
	case known:
		err = fmt.Errorf("state directory %s belongs to a private overlay, but has no secret: pass --secret-file or --join, "+
			"or delete %s there to reset it", d.cfg.State, overlayFile)
	case d.cfg.SecretOptional:
		err = fmt.Errorf("%w: secret_optional: requires private, join or secret_file", tapestry.ErrOption)
	}
	if err == nil {
		d.cfg.Network, err = p.network(d.cfg)
	}
	return err
}

// network returns the overlay's name, which the settings must not contradict.
func (p *privateOverlay) network(cfg config.Config) (string, error) {
	switch {
	case p.Network == "" || p.Network == cfg.Network:
		return cfg.Network, nil
	case cfg.Network == tapestry.DefaultNetwork:
		return p.Network, nil
	}
	return "", fmt.Errorf("%w: network: %q, but the private overlay is named %q: omit the setting, or use another state directory",
		tapestry.ErrOption, cfg.Network, p.Network)
}

func (d *Daemon) readOverlayState() (found bool, err error) {
	path := filepath.Join(d.cfg.State, overlayFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err == nil {
		err = input.JSON(bytes.NewReader(b), &d.private.overlayState, false)
	}
	if err != nil {
		return true, fmt.Errorf("%s: %w", path, err)
	}
	return true, nil
}

// useToken adopts a new token. A secret that has worked before is kept on disk until the token has
// worked too, so that a wrong token loses nothing.
func (d *Daemon) useToken(t token.Token, replace bool) error {
	p := &d.private
	p.overlayState, p.secrets = overlayState{Network: t.Network, Seeds: t.Seeds, Token: t.Fingerprint(), Unconfirmed: true}, t.Secrets
	_, err := p.network(d.cfg)
	if err = errors.Join(err, records.CheckSecrets(t.Secrets)); err != nil || !replace {
		return err
	}
	p.provisional = true
	return d.savePrivateOverlay()
}

func (d *Daemon) useSecretFile(known bool) (err error) {
	p := &d.private
	if p.Unconfirmed {
		p.overlayState, known = overlayState{}, false
	}
	external, wasExternal := d.cfg.SecretFile != p.path, p.External
	p.path = d.cfg.SecretFile
	if p.secrets, err = readSecretFile(p.path); err != nil {
		return fmt.Errorf("secret_file: %w", err)
	}
	if known && external == wasExternal || !known && d.cfg.SecretOptional {
		return nil
	}
	p.External = external
	return d.saveOverlayState()
}

func (d *Daemon) createSecret() error {
	if (len(d.cfg.Seed) > 0 || d.cfg.SeedFile != "") && !d.cfg.SecretOptional {
		return fmt.Errorf("%w: private: creates a new secret, which the seeds would not have: "+
			"join their overlay with --join or --secret-file", tapestry.ErrOption)
	}
	d.private.overlayState, d.private.secrets = overlayState{Network: d.cfg.Network}, []string{tapestry.NewSecret()}
	return d.savePrivateOverlay()
}

// savePrivateOverlay writes the secret and the overlay's state. A different secret that was there
// is kept beside it.
func (d *Daemon) savePrivateOverlay() error {
	p := &d.private
	text := []byte(strings.Join(p.secrets, "\n") + "\n")
	if old, err := os.ReadFile(p.path); err == nil && !bytes.Equal(old, text) && !p.provisional {
		if err := atomicfile.Write(p.path+".old", old); err != nil {
			return fmt.Errorf("state directory: %w", err)
		}
		d.log.Warn("the token has replaced this daemon's secret; the former one is in " + p.path + ".old")
	}
	if err := atomicfile.Write(p.path, text); err != nil {
		return fmt.Errorf("state directory: %w", err)
	}
	return d.saveOverlayState()
}

func (d *Daemon) saveOverlayState() error {
	b, err := json.MarshalIndent(d.private.overlayState, "", "  ")
	if err == nil {
		err = atomicfile.Write(filepath.Join(d.cfg.State, overlayFile), append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("state directory: %w", err)
	}
	return stampState(d.cfg.State)
}

// confirmToken persists a new token after the daemon has joined with it.
func (d *Daemon) confirmToken() error {
	d.reloadMu.Lock()
	defer d.reloadMu.Unlock()
	if !d.private.Unconfirmed {
		return nil
	}
	d.private.Unconfirmed = false
	return d.savePrivateOverlay()
}

// discardToken deletes a new token that the overlay has rejected, if it has been stored.
func (d *Daemon) discardToken() error {
	d.reloadMu.Lock()
	defer d.reloadMu.Unlock()
	if !d.private.provisional {
		return nil
	}
	return errors.Join(os.Remove(d.private.path), os.Remove(filepath.Join(d.cfg.State, overlayFile)))
}

// privateOptions returns the node's options for the secret, and for the seeds of the token.
func (d *Daemon) privateOptions() (options []tapestry.Option, err error) {
	p := &d.private
	switch {
	case p.secrets == nil:
		return nil, nil
	case d.cfg.SecretOptional:
		options = append(options, tapestry.WithOptionalSecret(p.secrets...))
	default:
		options = append(options, tapestry.WithSecret(p.secrets...))
	}
	// Another home may use the same private address. If the token's other addresses were down, the
	// daemon would take itself for the only seed.
	own := shortForms(d.host.Addrs())
	seeds := slices.DeleteFunc(slices.Clone(p.Seeds), func(s string) bool { return slices.Contains(own, s) })
	if len(seeds) == 0 {
		return options, d.checkOwnToken()
	}
	source, err := tapestry.ParseSeeds(seeds...)
	return append(options, tapestry.WithSeeds(source)), err
}

// checkOwnToken handles a token that names only this host's addresses. That is right for the
// inviting machine itself, but such a token cannot be tried, so it must not replace a secret.
func (d *Daemon) checkOwnToken() error {
	const problem = "the token names only this host's own addresses; if it comes from another host, " +
		"create one there with tapestry invite --address HOST"
	p := &d.private
	if !p.Unconfirmed || len(d.cfg.Seed) > 0 || d.cfg.SeedFile != "" {
		return nil
	}
	if stored, err := readSecretFile(p.path); err == nil && !slices.Contains(p.secrets, stored[0]) {
		return fmt.Errorf("%w: join: %s", tapestry.ErrOption, problem)
	}
	d.log.Warn(problem)
	return nil
}

// rereadSecrets returns the current contents of the secret file. The caller must hold reloadMu.
func (d *Daemon) rereadSecrets(next config.Config) (secrets []string, err error) {
	if next.SecretFile != "" && next.SecretFile != d.cfg.SecretFile { // Only validate: a new path takes effect at the next start.
		_, err = readSecretFile(next.SecretFile)
	}
	secrets = d.private.secrets
	if err == nil && secrets != nil && !d.private.Unconfirmed {
		secrets, err = readSecretFile(d.private.path)
	}
	if err != nil {
		return nil, fmt.Errorf("secret_file: %w", err)
	}
	return secrets, nil
}

// maxSecretFile is the size limit of a secret file or token file, in bytes.
const maxSecretFile = 64 << 10

func readSmallText(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(input.NewReader(f), maxSecretFile+1))
	switch {
	case err != nil:
		return "", err
	case len(b) > maxSecretFile:
		return "", fmt.Errorf("%s is larger than %d KiB", path, maxSecretFile>>10)
	}
	return string(b), nil
}

const secretAdvice = "create one with: openssl rand -hex 32"

// readSecretFile reads one or two secrets, each on a line of its own. Errors never quote the file.
func readSecretFile(path string) (secrets []string, err error) {
	text, err := readSmallText(path)
	if errors.Is(err, fs.ErrNotExist) && token.LooksLikeSecret(path) {
		return nil, errors.New("want the path of a file, not the secret itself")
	} else if err != nil {
		return nil, err
	}
	if input.CheckText(text) != nil {
		return nil, fmt.Errorf("%s is not a text file; %s", path, secretAdvice)
	}
	if _, err := token.Parse(text); err == nil {
		return nil, fmt.Errorf("%s contains a token, not a secret: pass it to --join-file", path)
	}
	for line := range strings.Lines(text) {
		if line = input.Unquote(line); line != "" && line[0] != '#' && !slices.Contains(secrets, line) {
			secrets = append(secrets, line)
		}
	}
	if len(secrets) == 0 {
		return nil, fmt.Errorf("%s contains no secret; %s", path, secretAdvice)
	}
	if err := records.CheckSecrets(secrets); err != nil {
		return nil, fmt.Errorf("%s contains %w; %s", path, err, secretAdvice)
	}
	return secrets, nil
}

// readJoinToken returns the configured token, or nil if there is none.
func readJoinToken(cfg config.Config) (*token.Token, error) {
	text, where := cfg.Join, "join"
	if cfg.JoinFile != "" {
		var err error
		if text, err = readSmallText(cfg.JoinFile); err != nil {
			return nil, fmt.Errorf("join_file: %w", err)
		}
		where = "join_file: " + cfg.JoinFile
	} else if text == "" {
		return nil, nil
	}
	t, err := token.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", where, err)
	}
	return &t, nil
}
