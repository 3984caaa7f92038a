package daemon

import (
	"reflect"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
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
	for _, key := range slices.Concat(d.changedSettings(now, next), d.changedByPrivacy(next)) {
		all = append(all, difference{key: key})
	}
	for _, key := range d.changedFiles(now, next) {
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
		slices.DeleteFunc(config.Changed(d.configWithLists(), cfg), isReloadable),
		slices.DeleteFunc(config.Changed(now.cfg, cfg), needsRestart))
	if d.level == nil && cfg.LogLevel != d.cfg.LogLevel {
		keys = append(keys, "log_level")
	}
	if d.secretCount.Load() == 0 && next.private.HasSecret { // It has been copied into the state directory.
		keys = append(keys, "secret_file")
	}
	return keys
}

// changedByPrivacy returns the settings of the parts that still take the overlay for open, although
// an allow file has made it private since the start.
func (d *Daemon) changedByPrivacy(next *plan) (keys []string) {
	if len(d.access.By) > 0 || next.cfg.AllowFile == "" {
		return nil
	}
	if d.cfg.Mirror != "" {
		keys = append(keys, "mirror")
	}
	mayRelay := d.cfg.Mode != tapestry.ModeClient.String()
	if mayRelay && d.cfg.RelayMaxBytes < 0 {
		keys = append(keys, "relay_max_bytes")
	}
	if mayRelay && d.cfg.RelayMaxTime < 0 {
		keys = append(keys, "relay_max_time")
	}
	return keys
}

// changedFiles returns the settings whose files have other contents than the daemon uses. The
// mirror reads its credentials and certificates again by itself.
func (d *Daemon) changedFiles(now, next *plan) []string {
	lists, _ := d.listsAfter(next.lists) // A reload reports the errors.
	shared, _ := d.overlaySecrets(next)
	secrets, cfg := d.secrets.Load(), next.cfg
	keys := lists.changedSince(*d.lists.Load())
	for key, differs := range map[string]bool{ // unordered: keysOf sorts
		"secret_file":      shared != nil && !slices.Equal(shared, d.privateOverlay().Secrets),
		"certificate_file": d.hasNewCertificate(next),
		"http_token_file":  cfg.HTTPTokenFile == d.cfg.HTTPTokenFile && secrets.token != next.secrets.token,
		"ipfs_auth_file":   cfg.IPFSAuthFile == d.cfg.IPFSAuthFile && secrets.ipfs != next.secrets.ipfs,
		"swarm_key_file":   !slices.Equal(secrets.swarm, next.secrets.swarm),
		"join_file":        cfg.JoinFile != "" && next.token != nil && !reflect.DeepEqual(d.initial.token, next.token),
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
