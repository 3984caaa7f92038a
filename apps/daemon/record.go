package daemon

import (
	"maps"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// This file keeps the record of the last run, with which the next start is compared.

// recordStart is the last step of a start that writes, because a failed start is no run.
func (d *Daemon) recordStart() error {
	p := d.initial
	d.warnOfLostFlags(p.lastRun.Serving)
	run := state.LastRun{Restrictions: map[state.Restriction][]string{}, Serving: servingFlags(p.cfg)}
	for _, r := range p.restrictions() {
		if len(r.values) > 0 {
			run.Restrictions[r.Restriction] = r.values
		}
	}
	return d.guard.saveRecord(run)
}

// recordReload records what a reload has put into effect. The settings in pending wait for a
// restart, as does a new secret.
func (g *guard) recordReload(p *plan, pending []string) error {
	run := p.lastRun
	run.Restrictions = maps.Clone(run.Restrictions)
	isPending := func(r restriction) bool {
		return r.Restriction == secretRestriction || (!isReloadable(r.Setting) && slices.Contains(pending, r.Setting))
	}
	maps.DeleteFunc(run.Restrictions, func(r state.Restriction, _ []string) bool { return isReloadable(r.Setting) })
	for _, r := range p.restrictions() {
		if len(r.values) > 0 && !isPending(r) {
			run.Restrictions[r.Restriction] = r.values
		}
	}
	for _, r := range p.dropped {
		delete(run.Restrictions, r)
	}
	return g.saveRecord(run)
}

// recordNewLists records the lists that a failed reload has added to former.
func (g *guard) recordNewLists(former accessLists) {
	run, now := *g.record.Load(), g.lists.Load()
	run.Restrictions = maps.Clone(run.Restrictions)
	if now.allowFile != former.allowFile {
		run.Restrictions[state.Restriction{Setting: "allow_file"}] = pathValues(now.allowFile)
	}
	if now.revokedFile != former.revokedFile {
		run.Restrictions[state.Restriction{Setting: "revoked_file"}] = pathValues(now.revokedFile)
	}
	_ = g.saveRecord(run) // The reload already fails with an error.
}

func (g *guard) saveRecord(run state.LastRun) error {
	g.record.Store(&run)
	return g.persist("the record of access restrictions", func() error {
		return g.record.Load().Save(g.cfg.State) // A retry must not undo a later reload.
	})
}

// servingFlags returns the settings with the trait Serves that flags or variables set, and the
// options of those that they set too.
func servingFlags(cfg config.Config) (keys []string) {
	for _, key := range table.With(setting.Serves) {
		if len(table.Strings(&cfg, key)) == 0 || cfg.IsFromFile(key) {
			continue
		}
		keys = append(keys, key)
		for _, s := range table {
			if strings.HasPrefix(s.Key, key+"_") && cfg.IsSet(s.Key) && !cfg.IsFromFile(s.Key) {
				keys = append(keys, s.Key)
			}
		}
	}
	return keys
}

// warnOfLostFlags names the features among the former servingFlags that this run lacks.
func (d *Daemon) warnOfLostFlags(former []string) {
	for _, key := range table.With(setting.Serves) {
		if !slices.Contains(former, key) || len(table.Strings(&d.cfg, key)) > 0 {
			continue
		}
		needed := []string{key}
		for _, option := range former {
			if strings.HasPrefix(option, key+"_") && slices.Contains(config.Keys(), option) && !d.cfg.IsSet(option) {
				needed = append(needed, option)
			}
		}
		d.log.Warn("the last run had --" + setting.Flag(key) + ", and this one does not: if programs need it, add " + strings.Join(needed, ", ") + " to " + d.cfg.File)
	}
}
