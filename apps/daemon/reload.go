package daemon

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// table describes the settings.
var table = setting.Of[config.Config]()

// settings is the outcome of the start or of the latest reload. It is immutable.
type settings struct {
	plan    *plan    // the latest one that was accepted
	restart []string // its settings that are not in effect
	failure error    // of a later reload
	revoked []string // the settings whose revocations the failed reloads have applied
}

// isReloadable reports whether a change of the setting takes effect without a restart.
func isReloadable(key string) bool { return table.Get(key).Is(setting.Reloads) }

// Reread reloads the configuration and the files that it refers to. Changes to the services,
// stores, seeds, log level, allow list and revocation list, and to the contents of the secret file,
// certificate, HTTP token and IPFS secret take effect immediately. later lists the changed settings
// that need a restart, such as the removal of a list. On error the daemon keeps its previous
// configuration, but still disconnects the nodes that the lists, the secret file or the services no
// longer admit.
func (d *Daemon) Reread() (later []string, err error) {
	reply, err := d.reread(control.ReloadRequest{})
	return reply.Restart, err
}

// Reload implements control.API.
func (a *api) Reload(_ context.Context, q control.ReloadRequest) (control.ReloadReply, error) {
	return a.d.reread(q)
}

func (d *Daemon) reread(q control.ReloadRequest) (reply control.ReloadReply, err error) {
	defer d.health.Conditions(0) // logs their changes now
	d.rereadMu.Lock()
	defer d.rereadMu.Unlock()
	now := d.settings.Load()
	if now == nil {
		return reply, errors.New("the daemon has not started")
	}
	lists := *d.guard.lists.Load()
	var next *plan
	cfg, err := d.loadConfig()
	reply.Restored = d.restoreState(cfg)
	if err == nil {
		running := d.asPredecessor(cfg)
		running.reload = q
		next, err = prepare(cfg, running)
	}
	var before []difference
	if err == nil {
		before = d.differences(now.plan, next)
		err = d.apply(now.plan, next)
	}
	if err != nil {
		d.guard.narrowListsDespiteError(cfg)
		d.guard.recordNewLists(lists)
		secrets := d.guard.retireSecretsDespiteError(d.asPredecessor(cfg))
		services := d.forwarder.Narrow(cfg.SalvageForwarding())
		revoked := slices.Concat(now.revoked, d.guard.lists.Load().changedSince(lists), secrets, services)
		slices.Sort(revoked)
		revoked = slices.Compact(revoked)
		d.log.Error("configuration reload failed", "error", err, "revocations_applied", revoked) // The condition may exist already.
		d.settings.Store(&settings{now.plan, now.restart, err, revoked})
		return reply, fmt.Errorf("the daemon keeps its previous configuration: %w; %s", err, accessAfterFailure(revoked))
	}
	for _, c := range d.forwarder.Conditions() {
		if c.Kind == "port_unavailable" {
			reply.Retrying = append(reply.Retrying, c.Text)
		}
	}
	after := d.differences(next, next)
	reply.Restart = keysOf(after)
	if applied := keysOf(before, after...); len(applied) > 0 {
		reply.Applied = applied
	}
	d.settings.Store(&settings{plan: next, restart: reply.Restart})
	d.log.Warn("configuration reloaded", "applied", reply.Applied, "restart_for", reply.Restart)
	for _, r := range next.dropped {
		reply.Confirmed = append(reply.Confirmed, r.String())
	}
	return reply, d.guard.recordReload(next, reply.Restart)
}

// accessAfterFailure describes the effect of a failed reload that has applied the revocations of
// the given settings.
func accessAfterFailure(revoked []string) string {
	const former = "the former access still applies"
	if len(revoked) == 0 {
		return former
	}
	return "only the revocations in " + strings.Join(revoked, " and ") + " have taken effect, and otherwise " + former
}

// asPredecessor describes the daemon to a start with cfg.
func (d *Daemon) asPredecessor(cfg config.Config) predecessor {
	running := predecessor{socket: d.cfg.ControlSocket(), ports: d.ports(), hadPeer: func() bool { return state.HadPeer(d.store) }}
	if cfg.JoinFile == d.cfg.JoinFile && isStream(cfg.JoinFile) {
		running.token = d.initial.token
	}
	return running
}

// apply replaces the plan now by next, as far as that is possible without a restart.
func (d *Daemon) apply(now, next *plan) error {
	d.guard.narrowLists(next.lists) // A new service must never be open to the nodes that next excludes.
	shared, err := d.guard.overlaySecrets(next)
	if err != nil {
		return err
	}
	services, _ := d.startableServices(next)
	// This precedes the rest, because it depends on other programs' ports and on running commands.
	if err := d.forwarder.Configure(services, d.logService); err != nil {
		return err
	}
	if err := d.configureStores(next.cfg.Stores); err != nil {
		return err
	}
	if err := d.guard.applyCertificate(next); err != nil {
		return err
	}
	if _, err := d.guard.applyOverlaySecrets(shared); err != nil {
		return err
	}
	lists, err := d.guard.listsAfter(next.lists)
	if err != nil {
		d.log.Warn("cannot read a list that stays in effect until the restart", "error", err)
	}
	d.guard.setLists(lists)
	d.guard.applySecrets(next)
	if !slices.Equal(now.cfg.Seed, next.cfg.Seed) || now.cfg.SeedFile != next.cfg.SeedFile || !reflect.DeepEqual(now.fileSeeds, next.fileSeeds) {
		d.node.SetSeeds(slices.Concat(d.guard.tokenSeeds, next.seeds)...)
	}
	if d.level != nil {
		d.level.Set(next.cfg.Level())
	}
	return d.node.SetWeight(next.cfg.Weight)
}

// startableServices returns the services of next, except for those that take over the port of a
// setting such as http. deferred lists their settings, which need a restart too.
func (d *Daemon) startableServices(next *plan) (s tunnel.Settings, deferred []string) {
	taken := func(address string) bool {
		l, err := newListener("", "tcp", address)
		return err == nil && slices.ContainsFunc(d.initial.listeners[l.addr.Port()], func(old listener) bool {
			return !old.isService() && (old.covers(l) || l.covers(old))
		})
	}
	s = next.services
	s.Connect = slices.DeleteFunc(slices.Clone(s.Connect), func(c tunnel.ConnectSpec) bool { return taken(c.Listen) })
	if len(s.Connect) < len(next.services.Connect) {
		deferred = append(deferred, "connect")
	}
	if taken(s.Proxy.Listen) {
		s.Proxy.Listen = "" // The pins of its names also hold for ports and pipes.
		deferred = append(deferred, "proxy")
	}
	return s, deferred
}

// overlaySecrets returns the current contents of the secret file that the daemon has started with,
// or nil if its secrets stay as they are.
func (g *guard) overlaySecrets(next *plan) ([]string, error) {
	private := g.privateOverlay()
	if private.Secrets == nil || private.Unconfirmed {
		return nil, nil
	}
	if next.cfg.SecretFile == private.Path {
		return next.private.Secrets, nil
	}
	secrets, err := state.ReadSecrets(private.Path)
	switch {
	case err == nil:
		return secrets, nil
	case next.cfg.SecretFile == "" && next.token == nil: // A restart would leave the overlay.
		return nil, fmt.Errorf("secret_file: %w", err)
	}
	return nil, nil // The next start has a secret from another source.
}

// retireSecretsDespiteError applies the secret file during a failed reload, if that file is valid
// and lacks a secret that is in effect.
func (g *guard) retireSecretsDespiteError(running predecessor) (applied []string) {
	private := g.privateOverlay()
	running.token = g.initial.token
	p := &plan{cfg: g.initial.cfg, running: running, listeners: map[uint16][]listener{}}
	if isStream(private.Path) || p.selectOverlay() != nil {
		return nil
	}
	secrets, err := g.overlaySecrets(p)
	if err == nil && slices.ContainsFunc(private.Secrets, func(s string) bool { return !slices.Contains(secrets, s) }) {
		applied, _ = g.applyOverlaySecrets(secrets) // The reload already fails with an error.
	}
	return applied
}

func (g *guard) privateOverlay() state.Overlay {
	g.reloadMu.Lock()
	defer g.reloadMu.Unlock()
	return g.private
}

func (g *guard) applyOverlaySecrets(secrets []string) (applied []string, err error) {
	if applied, err = g.setOverlaySecrets(secrets); err != nil {
		return nil, err
	}
	if err := g.saveRotation(); err != nil { // The new secrets are in effect all the same.
		g.log.Error("cannot record the rotation of the secret", "error", err)
	}
	return applied, nil
}

func (g *guard) setOverlaySecrets(secrets []string) (applied []string, err error) {
	g.reloadMu.Lock()
	defer g.reloadMu.Unlock()
	if secrets == nil || slices.Equal(secrets, g.private.Secrets) {
		return nil, nil
	}
	if err := g.node.SetSecrets(secrets...); err != nil {
		return nil, err
	}
	g.private.Secrets = secrets
	g.secretCount.Store(int32(len(secrets)))
	return []string{"secret_file"}, nil
}
