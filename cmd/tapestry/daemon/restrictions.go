package daemon

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/forward"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/setting"
	"github.com/tapestry-dolr/tapestry/internal/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/health"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// A restriction is a setting whose omission widens access. The secret is not among those of
// restrictionsOf, because the state directory supplies it until the operator deletes it there.
type restriction struct {
	key     string   // of the setting; for an option of a service, followed by a space and more
	values  []string // empty if the setting is omitted
	applies bool     // the part of the daemon that it restricts is enabled
	effect  string   // of the omission
}

// restrictionsOf returns the restrictions of cfg. connected names services that have had pins.
func restrictionsOf(cfg config.Config, connected ...string) (all []restriction) {
	for _, s := range table {
		if s.Without == "" {
			continue
		}
		r := restriction{s.Key, table.Strings(&cfg, s.Key), s.Within == "" || table.Strings(&cfg, s.Within) != nil, s.Without}
		if s.Is(setting.Path) && r.values != nil {
			r.values = pathValues(r.values[0])
		}
		all = append(all, r)
	}
	return slices.Concat(all, serviceRestrictions(cfg), pinRestrictions(cfg, connected))
}

// serviceRestrictions returns the allow list of each exposed service. One backend without a list
// opens the service to all members.
func serviceRestrictions(cfg config.Config) (all []restriction) {
	exposed, _, _ := cfg.Services() // cfg has been validated.
	backends := map[string][]forward.ExposeSpec{}
	for _, s := range exposed {
		name := strings.ToLower(s.Name)
		backends[name] = append(backends[name], s)
	}
	for _, name := range slices.Sorted(maps.Keys(backends)) {
		r := restriction{key: "expose " + name + " allow", applies: true, effect: "every member may call " + name}
		for _, s := range backends[name] {
			if s.Allow == "" {
				r.values = nil
				break
			}
			r.values = append(r.values, fmt.Sprintf("'%s=… allow=%s'", name, s.Allow))
		}
		all = append(all, r)
	}
	return all
}

// pinRestrictions returns the pinned peers of each service that a port or the proxy leads to. An
// entry without pins inherits those of the other entries of its service.
func pinRestrictions(cfg config.Config, connected []string) (all []restriction) {
	s, _ := cfg.Forwarding() // cfg has been validated.
	pins := map[string][]string{}
	if p := s.Proxy; p.Listen != "" && len(p.Names) == 0 && !p.OnlyNames { // It still leads to them.
		for _, name := range connected {
			pins[name] = nil
		}
	}
	for _, entry := range slices.Concat(s.Connect, s.Proxy.Names) {
		name := strings.ToLower(entry.Name)
		var peers []string
		for _, p := range entry.Peers {
			peers = append(peers, p.String())
		}
		for _, id := range entry.Nodes {
			peers = append(peers, id.String())
		}
		values := pins[name]
		if len(peers) > 0 || entry.OnlyPeers {
			values = append(values, fmt.Sprintf("'%s=… peer=%s'", name, cmp.Or(strings.Join(peers, ","), forward.EmptyList)))
		}
		pins[name] = values
	}
	for _, name := range slices.Sorted(maps.Keys(pins)) {
		all = append(all, restriction{"connect " + name + " peer", pins[name], true, "any member can pose as " + name})
	}
	return all
}

// isFromFile reports whether the config file holds the restriction.
func (s restriction) isFromFile(cfg config.Config) bool {
	key, _, _ := strings.Cut(s.key, " ")
	return cfg.IsFromFile(key) || (key == "connect" && cfg.IsFromFile("proxy_names"))
}

// pathValues returns the values of a setting that is a path, in a form that is valid in any working
// directory.
func pathValues(path string) []string {
	if path == "" {
		return nil
	}
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	return []string{path}
}

// confirmCommand returns the command that confirms the removal of one restriction.
func confirmCommand(key string) string {
	if strings.Contains(key, " ") {
		key = "'" + key + "'"
	}
	return strings.TrimSpace("tapestry reload --confirm-access " + key)
}

// conditions returns a warning for each dropped restriction.
func (r restrictionRecord) conditions(access control.Access) (all []health.Condition) {
	warn := func(subject, text string) {
		if len(access.By) == 0 {
			text += "; the overlay is open to anyone who can reach it"
		}
		all = append(all, health.Condition{
			Kind: "access_widened", Subject: subject, Severity: health.Warning, Text: text,
			Fix: "restart the daemon with its former settings; if the change is intended, run " + confirmCommand(subject) + " while the daemon runs",
		})
	}
	if r.unreadable != nil {
		warn("", fmt.Sprintf("a restriction may be missing, because the record of the former ones is unreadable: %v", r.unreadable))
	}
	for _, s := range r.dropped {
		key, _, _ := strings.Cut(s.key, " ")
		flag := " --" + setting.Flag(key) + " "
		warn(s.key, fmt.Sprintf("a restriction is missing, so %s: the daemon used to run with%s", s.effect, flag+strings.Join(r.values[s.key], flag)))
	}
	return all
}

// isOptionOf reports whether a setting configures what another one enables, as mirror_origin does
// for mirror.
func isOptionOf(key, enabler string) bool { return strings.HasPrefix(key, enabler+"_") }

// servingFlags returns the settings with the trait Serves that flags or variables set, and the
// options of those that they set too.
func servingFlags(cfg config.Config) (keys []string) {
	for _, key := range table.With(setting.Serves) {
		if len(table.Strings(&cfg, key)) == 0 || cfg.IsFromFile(key) {
			continue
		}
		keys = append(keys, key)
		for _, s := range table {
			if isOptionOf(s.Key, key) && cfg.IsSet(s.Key) && !cfg.IsFromFile(s.Key) {
				keys = append(keys, s.Key)
			}
		}
	}
	return keys
}

// settingsOf returns a setting with the trait Serves, and its recorded options that cfg lacks.
func (r restrictionRecord) settingsOf(key string, cfg config.Config) []string {
	keys := []string{key}
	for _, s := range table {
		isRecorded := slices.Contains(r.serving, s.Key) || r.values[s.Key] != nil // Release 0.9.0 has no options in serving.
		if isOptionOf(s.Key, key) && isRecorded && !cfg.IsSet(s.Key) {
			keys = append(keys, s.Key)
		}
	}
	return keys
}

// openRestrictions compares the restrictions of this start with the record, and updates it.
func (g *guard) openRestrictions(onWidened func([]health.Condition) error) error {
	saved := readRestrictionRecord(g.cfg.State)
	next := saved
	next.requiresSecret = slices.Contains(g.access.By, "secret")
	next = next.with(*g.cfg)
	next.serving = servingFlags(*g.cfg)
	for _, key := range table.With(setting.Serves) {
		if slices.Contains(saved.serving, key) && len(table.Strings(g.cfg, key)) == 0 {
			needed := strings.Join(saved.settingsOf(key, *g.cfg), ", ")
			g.log.Warn("the last run had --" + setting.Flag(key) + ", and this one does not: if programs need it, add " + needed + " to " + g.cfg.File)
		}
	}
	if warnings := next.conditions(g.access); len(warnings) > 0 && onWidened != nil {
		if err := onWidened(warnings); err != nil {
			return err
		}
	}
	if saved.unreadable == nil && state.HasRun(g.cfg.State) {
		g.lastRecord = &saved
	}
	g.restrictions.Store(&saved)
	g.setRestrictions(next)
	return nil
}

// restoreRestrictions undoes openRestrictions after a failed start, which does not count as a run.
// The record of a first start stays, because a datastore without one implies an open run.
func (g *guard) restoreRestrictions() {
	if g.lastRecord != nil {
		g.setRestrictions(*g.lastRecord)
	}
}

// noteRestrictions records the restrictions that are in effect after a reload.
func (g *guard) noteRestrictions(cfg config.Config) {
	running := g.configWithLists()
	// The services are those of the reload. The other settings may be waiting for a restart.
	for _, s := range table {
		for _, key := range []string{s.Key, cmp.Or(s.Within, s.Key)} {
			if s.Without != "" && !s.Is(setting.Reloads) {
				table.Value(&cfg, key).Set(table.Value(&running, key))
			}
		}
	}
	g.setRestrictions(g.restrictions.Load().with(cfg))
}

// confirmAccess ends the warnings of dropped restrictions, and returns their keys.
func (g *guard) confirmAccess(q control.ReloadRequest) []string {
	next, keys := g.restrictions.Load().confirmed(q)
	g.setRestrictions(next)
	return keys
}

// setRestrictions replaces the record, and persists it if it has changed. The daemon runs even if
// that fails.
func (g *guard) setRestrictions(next restrictionRecord) {
	former := g.restrictions.Swap(&next)
	if !next.replaces(*former) {
		return
	}
	err := g.writes.writeOrRetry("the record of access restrictions", func() error {
		g.reloadMu.Lock()
		defer g.reloadMu.Unlock()
		record := g.restrictions.Load()
		err := state.SaveRestrictions(g.cfg.State, record.encode())
		if atomicfile.DiskUnwritable(err) && len(record.values)+len(record.files) == 0 {
			_ = os.Remove(state.RestrictionsPath(g.cfg.State)) // A confirmation then holds without space.
		}
		return err
	})
	if err != nil {
		g.log.Error("cannot record the access restrictions", "error", err)
	}
}
