package daemon

import (
	"reflect"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
)

// A difference is a setting in which the running daemon differs from its files.
type difference struct {
	key      string
	contents bool // the file that the setting names differs, rather than the setting
}

// differences compares the running daemon with next, the plan of a start with the present files.
// now is the latest plan that the daemon has accepted. It is the only such comparison: status
// reports its result, and a reload has applied what it no longer finds. The caller holds rereadMu.
func (d *Daemon) differences(now, next *plan) (all []difference) {
	for _, key := range slices.Concat(d.changedSettings(now, next), d.guard.changedByPrivacy(next)) {
		all = append(all, difference{key: key})
	}
	for _, key := range d.guard.changedFiles(now, next) {
		all = append(all, difference{key: key, contents: true})
	}
	return all
}

func (d *Daemon) changedSettings(now, next *plan) []string {
	cfg := next.cfg
	if cfg.Network == d.initial.cfg.Network { // The datastore may have had another name for it.
		cfg.Network = d.cfg.Network
	}
	needsRestart := func(key string) bool { return !isReloadable(key) }
	_, deferred := d.startableServices(next)
	keys := slices.Concat(deferred,
		slices.DeleteFunc(config.Changed(d.guard.configWithLists(), cfg), isReloadable),
		slices.DeleteFunc(config.Changed(now.cfg, cfg), needsRestart))
	if d.level == nil && cfg.LogLevel != d.cfg.LogLevel {
		keys = append(keys, "log_level")
	}
	if d.guard.secretCount.Load() == 0 && next.private.HasSecret { // It has been copied into the state directory.
		keys = append(keys, "secret_file")
	}
	if d.guard.secretCount.Load() == 0 && next.createsOverlay {
		keys = append(keys, "private")
	}
	return keys
}

// changedByPrivacy returns the settings of the parts that still take the overlay for open, although
// an allow file has made it private since the start.
func (g *guard) changedByPrivacy(next *plan) (keys []string) {
	if len(g.access.By) > 0 || next.cfg.AllowFile == "" {
		return nil
	}
	if g.cfg.Mirror != "" {
		keys = append(keys, "mirror")
	}
	mayRelay := g.cfg.Mode != tapestry.ModeClient.String()
	if mayRelay && g.cfg.RelayMaxBytes < 0 {
		keys = append(keys, "relay_max_bytes")
	}
	if mayRelay && g.cfg.RelayMaxTime < 0 {
		keys = append(keys, "relay_max_time")
	}
	return keys
}

// changedFiles returns the settings whose files have other contents than the daemon uses. The
// mirror reads its credentials and certificates again by itself.
func (g *guard) changedFiles(now, next *plan) []string {
	lists, _ := g.listsAfter(next.lists) // A reload reports the errors.
	shared, _ := g.overlaySecrets(next)
	secrets, cfg := g.secrets.Load(), next.cfg
	keys := lists.changedSince(*g.lists.Load())
	for key, differs := range map[string]bool{ // unordered: keysOf sorts
		"secret_file":      shared != nil && !slices.Equal(shared, g.privateOverlay().Secrets),
		"certificate_file": g.hasNewCertificate(next),
		"http_token_file":  cfg.HTTPTokenFile == g.cfg.HTTPTokenFile && secrets.token != next.secrets.token,
		"ipfs_auth_file":   cfg.IPFSAuthFile == g.cfg.IPFSAuthFile && secrets.ipfs != next.secrets.ipfs,
		"swarm_key_file":   !slices.Equal(secrets.swarm, next.secrets.swarm),
		"join_file":        cfg.JoinFile != "" && next.token != nil && !reflect.DeepEqual(g.initial.token, next.token),
		"seed_file":        !reflect.DeepEqual(now.fileSeeds, next.fileSeeds),
		"expose":           !slices.Equal(now.checkCAs, next.checkCAs),
	} {
		if differs {
			keys = append(keys, key)
		}
	}
	return keys
}

// keysOf returns the sorted keys of all differences, except those in except.
func keysOf(all []difference, except ...difference) []string {
	keys := []string{}
	for _, d := range all {
		if !slices.Contains(except, d) {
			keys = append(keys, d.key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}
