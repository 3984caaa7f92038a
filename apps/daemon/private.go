package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// selectOverlay determines the overlay's secret, name and seeds from the settings and the
// state directory.
func (p *plan) selectOverlay() (err error) {
	o := &p.private
	if *o, err = state.ReadOverlay(p.cfg.State); err != nil {
		return err
	}
	t := p.running.token
	if t == nil {
		t, err = readJoinToken(p.cfg)
	}
	p.token = t
	o.Inspect(t)
	if errors.Is(err, fs.ErrNotExist) && o.HasSecret && o.Token != "" && !o.Unconfirmed {
		err = nil // The join file may be deleted after its token has worked.
	}
	err = cmp.Or(err, o.CheckRepair(t))
	known, hasSecret := o.HasInfo, o.HasSecret
	replaceable := o.Unconfirmed || (!hasSecret && !known)
	switch {
	case err != nil:
		return err
	case t != nil && (t.Fingerprint() != o.Token || !hasSecret || o.Damage() != nil):
		err = p.useToken(*t, replaceable)
	case p.cfg.SecretFile != "":
		err = p.useSecretFile(known)
	case p.cfg.Private && t == nil && replaceable:
		err = p.createSecret()
	case o.Damage() != nil:
		err = o.Damage()
	case hasSecret:
		err = p.useSaved(t)
	case known:
		err = fmt.Errorf("state directory %s belongs to a private overlay, but has no secret: pass --secret-file or --join, "+
			"or delete %s there to reset it", p.cfg.State, state.OverlayFile)
	case p.cfg.SecretOptional:
		err = fmt.Errorf("%w: secret_optional: requires private, join or secret_file", tapestry.ErrOption)
	case !p.cfg.NeedsNoSecret() && len(p.seeds) == 0 && !p.hadPeer():
		err = p.createSecret()
	}
	if err == nil {
		p.cfg.Network, err = o.NetworkFor(p.cfg.Network, tapestry.DefaultNetwork)
	}
	return err
}

// hadPeer reports whether the state directory has ever been in an overlay with another node.
func (p *plan) hadPeer() bool {
	if p.running.hadPeer != nil {
		return p.running.hadPeer()
	}
	return state.DirHadPeer(p.cfg.State)
}

// checkMove refuses the secrets of another private overlay, which would get the daemon's files and
// services. An overlay that no other host has joined may be abandoned.
func (p *plan) checkMove(key string, t token.Token) error {
	o := &p.private
	hasJoined := o.Token != "" && !o.Unconfirmed
	if o.Recognizes(t) {
		return nil
	}
	if !hasJoined && !p.hadPeer() {
		o.Abandoned = true
		return nil
	}
	return fmt.Errorf("%w: %s: it is for another overlay than state directory %s, and that overlay would get this host's files and services: "+
		"to join it without them, use another --state, or move this directory away; "+
		"only if it is your own overlay with a new secret, delete secret, overlay.json, roster.json and signer.key there", tapestry.ErrOption, key, p.cfg.State)
}

// useSaved selects the saved overlay. t is nil, or differs from the last token at most in its
// signer and its invitation.
func (p *plan) useSaved(t *token.Token) error {
	if t != nil && p.private.UseSigner(*t) {
		p.save = (*guard).saveOverlayInfo
	}
	return p.private.LoadSecrets()
}

// useToken adopts a new token. A secret that has worked before is kept on disk until the token has
// worked too, so that a wrong token loses nothing.
func (p *plan) useToken(t token.Token, replace bool) error {
	o := &p.private
	if !replace {
		if err := p.checkMove("join", t); err != nil {
			return err
		}
	}
	invalid := o.UseToken(t)
	_, err := o.NetworkFor(p.cfg.Network, tapestry.DefaultNetwork)
	if err = errors.Join(err, invalid); err != nil || !replace {
		return err
	}
	o.Provisional = true
	p.save = (*guard).savePrivateOverlay
	return nil
}

func (p *plan) useSecretFile(known bool) (err error) {
	o := &p.private
	if o.Secrets, err = state.ReadSecrets(p.cfg.SecretFile); err != nil {
		return fmt.Errorf("secret_file: %w", err)
	}
	// The file of the last run may have been rotated while the daemon was stopped.
	path := pathValues(p.cfg.SecretFile)[0]
	isSameFile := o.External && cmp.Or(o.ExternalPath, path) == path
	given := token.Token{Secrets: o.Secrets}
	isForeign := !isSameFile && !o.Recognizes(given)
	if isForeign && !o.Unconfirmed {
		if err := p.checkMove("secret_file", given); err != nil {
			return err
		}
	}
	if isForeign || o.Unconfirmed {
		o.OverlayInfo = state.OverlayInfo{}
		known = false
	}
	external, wasExternal := p.cfg.SecretFile != o.Path, o.External
	o.Path = p.cfg.SecretFile
	isUpToDate := known && external == wasExternal && o.ExternalPath == path && o.Damage() == nil
	needsNoRecord := !known && p.cfg.SecretOptional
	if isUpToDate || needsNoRecord {
		return nil
	}
	o.External = external
	o.ExternalPath = path
	p.save = func(g *guard) error { return g.private.SaveInfo() }
	return nil
}

func (p *plan) createSecret() error {
	if (len(p.cfg.Seed) > 0 || p.cfg.SeedFile != "") && !p.cfg.SecretOptional {
		return fmt.Errorf("%w: private: creates a new secret, which the seeds would not have: "+
			"join their overlay with --join or --secret-file", tapestry.ErrOption)
	}
	p.private.OverlayInfo = state.OverlayInfo{Network: p.cfg.Network}
	p.private.Create()
	p.createsOverlay = true
	p.save = (*guard).savePrivateOverlay
	return nil
}

func (g *guard) savePrivateOverlay() error {
	backup, err := g.private.Save()
	if backup != "" {
		g.log.Warn("the token has replaced this daemon's secret; the former one is in " + backup)
	}
	return err
}

// confirmToken persists a new token after the daemon has joined with it. That can wait for disk
// space, because the state directory already belongs to a private overlay.
func (g *guard) confirmToken() error {
	return g.persist("the token", func() error {
		if !g.private.Unconfirmed {
			return nil
		}
		g.private.Unconfirmed = false
		err := g.savePrivateOverlay()
		g.private.Unconfirmed = err != nil // A reload must not bring back the former secret.
		return err
	})
}

// saveRotation records which secrets are in effect, if they have changed.
func (g *guard) saveRotation() error {
	g.reloadMu.Lock()
	changed := g.private.NoteSecrets()
	g.reloadMu.Unlock()
	if !changed {
		return nil
	}
	return g.saveOverlayInfo()
}

func (g *guard) saveOverlayInfo() error {
	return g.persist(state.OverlayFile, g.private.SaveInfo)
}

// discardToken deletes a new token that the overlay has rejected, if it has been stored.
func (g *guard) discardToken() error {
	g.reloadMu.Lock()
	defer g.reloadMu.Unlock()
	return g.private.Discard()
}

// privateOptions returns the node's options for the secret, and for the seeds of the token.
func (g *guard) privateOptions() (options []tapestry.Option, err error) {
	p := &g.private
	switch {
	case p.Secrets == nil:
		return nil, nil
	case g.cfg.SecretOptional:
		options = append(options, tapestry.WithOptionalSecret(p.Secrets...))
	default:
		options = append(options, tapestry.WithSecret(p.Secrets...))
	}
	seeds := p.OtherSeeds(g.host.Addrs())
	if len(seeds) == 0 {
		untried, err := g.initial.checkOwnToken()
		if untried && p.Invitation == "" { // An invited host reports that it awaits its admission.
			g.log.Warn(ownTokenProblem)
		}
		return options, err
	}
	source, err := tapestry.ParseSeeds(seeds...)
	g.tokenSeeds = []tapestry.SeedSource{source}
	return append(options, tapestry.WithSeeds(source)), err
}

// checkTokenSeeds checks the seeds of the token against the addresses that the host will have.
func (p *plan) checkTokenSeeds() error {
	own, err := p.cfg.Announced()
	if err != nil {
		return err
	}
	if len(own) == 0 {
		for _, text := range p.cfg.Listen { // checkListen has parsed them.
			own = append(own, multiaddr.StringCast(text))
		}
		own, _ = manet.ResolveUnspecifiedAddresses(own, nil) // privateOptions checks the actual ones.
	}
	if seeds := p.private.OtherSeeds(own); len(seeds) > 0 {
		_, err = tapestry.ParseSeeds(seeds...)
	} else {
		_, err = p.checkOwnToken()
	}
	return err
}

const ownTokenProblem = "the token names only this host's own addresses; if it comes from another host, " +
	"create one there with tapestry invite --address HOST"

// checkOwnToken handles a token that names only this host's addresses. That is right for the
// inviting machine itself, but such a token cannot be tried, so it must not replace a secret.
func (p *plan) checkOwnToken() (untried bool, _ error) {
	o := &p.private
	if !o.Unconfirmed || len(p.seeds) > 0 {
		return false, nil
	}
	if stored, err := state.ReadSecrets(o.Path); err == nil && !o.Provisional && !o.SecretDamaged && !slices.Contains(o.Secrets, stored[0]) {
		return false, fmt.Errorf("%w: join: %s", tapestry.ErrOption, ownTokenProblem)
	}
	return true, nil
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
	if err != nil && strings.ContainsRune(text, 0) {
		err = input.ErrZeroByte
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", where, err)
	}
	return &t, nil
}
