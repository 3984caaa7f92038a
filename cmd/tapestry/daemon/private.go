package daemon

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// openPrivateOverlay determines the overlay's secret, name and seeds from the settings and the
// state directory.
func (d *Daemon) openPrivateOverlay() (err error) {
	p := &d.private
	if *p, err = state.ReadOverlay(d.cfg.State); err != nil {
		return err
	}
	t, err := readJoinToken(d.cfg)
	p.Inspect(t)
	known, hasSecret := p.HasInfo, p.HasSecret
	replaceable := p.Unconfirmed || !hasSecret && !known
	switch {
	case err != nil:
		return err
	case t != nil && (t.Fingerprint() != p.Token || !hasSecret || p.Damage() != nil):
		err = d.useToken(*t, replaceable)
	case d.cfg.SecretFile != "":
		err = d.useSecretFile(known)
	case d.cfg.Private && t == nil && replaceable:
		err = d.createSecret()
	case p.Damage() != nil:
		err = p.Damage()
	case hasSecret:
		err = p.LoadSecrets()
	case known:
		err = fmt.Errorf("state directory %s belongs to a private overlay, but has no secret: pass --secret-file or --join, "+
			"or delete %s there to reset it", d.cfg.State, state.OverlayFile)
	case d.cfg.SecretOptional:
		err = fmt.Errorf("%w: secret_optional: requires private, join or secret_file", tapestry.ErrOption)
	}
	if err == nil {
		d.cfg.Network, err = p.NetworkFor(d.cfg.Network, tapestry.DefaultNetwork)
	}
	return err
}

// useToken adopts a new token. A secret that has worked before is kept on disk until the token has
// worked too, so that a wrong token loses nothing.
func (d *Daemon) useToken(t token.Token, replace bool) error {
	p := &d.private
	invalid := p.UseToken(t)
	_, err := p.NetworkFor(d.cfg.Network, tapestry.DefaultNetwork)
	if err = errors.Join(err, invalid); err != nil || !replace {
		return err
	}
	p.Provisional = true
	return d.savePrivateOverlay()
}

func (d *Daemon) useSecretFile(known bool) (err error) {
	p := &d.private
	if p.Unconfirmed {
		p.OverlayInfo, known = state.OverlayInfo{}, false
	}
	external, wasExternal := d.cfg.SecretFile != p.Path, p.External
	p.Path = d.cfg.SecretFile
	if p.Secrets, err = state.ReadSecrets(p.Path); err != nil {
		return fmt.Errorf("secret_file: %w", err)
	}
	if known && external == wasExternal && p.Damage() == nil || !known && d.cfg.SecretOptional {
		return nil
	}
	p.External = external
	return p.SaveInfo()
}

func (d *Daemon) createSecret() error {
	if (len(d.cfg.Seed) > 0 || d.cfg.SeedFile != "") && !d.cfg.SecretOptional {
		return fmt.Errorf("%w: private: creates a new secret, which the seeds would not have: "+
			"join their overlay with --join or --secret-file", tapestry.ErrOption)
	}
	d.private.OverlayInfo, d.private.Secrets = state.OverlayInfo{Network: d.cfg.Network}, []string{tapestry.NewSecret()}
	return d.savePrivateOverlay()
}

func (d *Daemon) savePrivateOverlay() error {
	backup, err := d.private.Save()
	if backup != "" {
		d.log.Warn("the token has replaced this daemon's secret; the former one is in " + backup)
	}
	return err
}

// confirmToken persists a new token after the daemon has joined with it. That can wait for disk
// space, because the state directory already belongs to a private overlay.
func (d *Daemon) confirmToken() error {
	return d.writeOrRetry("the token", func() error {
		d.reloadMu.Lock()
		defer d.reloadMu.Unlock()
		if !d.private.Unconfirmed {
			return nil
		}
		d.private.Unconfirmed = false
		err := d.savePrivateOverlay()
		d.private.Unconfirmed = err != nil // A reload must not bring back the former secret.
		return err
	})
}

// discardToken deletes a new token that the overlay has rejected, if it has been stored.
func (d *Daemon) discardToken() error {
	d.reloadMu.Lock()
	defer d.reloadMu.Unlock()
	return d.private.Discard()
}

// privateOptions returns the node's options for the secret, and for the seeds of the token.
func (d *Daemon) privateOptions() (options []tapestry.Option, err error) {
	p := &d.private
	switch {
	case p.Secrets == nil:
		return nil, nil
	case d.cfg.SecretOptional:
		options = append(options, tapestry.WithOptionalSecret(p.Secrets...))
	default:
		options = append(options, tapestry.WithSecret(p.Secrets...))
	}
	seeds := p.OtherSeeds(d.host.Addrs())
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
	if stored, err := state.ReadSecrets(p.Path); err == nil && !p.SecretDamaged && !slices.Contains(p.Secrets, stored[0]) {
		return fmt.Errorf("%w: join: %s", tapestry.ErrOption, problem)
	}
	d.log.Warn(problem)
	return nil
}

// rereadSecrets returns the current contents of the secret file. The caller must hold reloadMu.
func (d *Daemon) rereadSecrets(next config.Config) (secrets []string, err error) {
	if next.SecretFile != "" && next.SecretFile != d.cfg.SecretFile { // Only validate: a new path takes effect at the next start.
		_, err = state.ReadSecrets(next.SecretFile)
	}
	secrets = d.private.Secrets
	if err == nil && secrets != nil && !d.private.Unconfirmed {
		secrets, err = state.ReadSecrets(d.private.Path)
	}
	if err != nil {
		return nil, fmt.Errorf("secret_file: %w", err)
	}
	return secrets, nil
}

// readJoinToken returns the configured token, or nil if there is none.
func readJoinToken(cfg config.Config) (*token.Token, error) {
	text, where := cfg.Join, "join"
	if cfg.JoinFile != "" {
		var err error
		if text, err = state.ReadText(cfg.JoinFile); err != nil {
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
