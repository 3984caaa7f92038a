package daemon

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// A restriction is a setting whose omission widens access. Once a daemon has run with one, a start
// or reload that lacks it fails until the operator drops it (docs/design/security.md#restrictions).
type restriction struct {
	state.Restriction
	values []string // empty if the setting is omitted
	effect string   // of the omission
}

// secretRestriction stands for the overlay's secret, whichever setting or file supplies it.
var secretRestriction = state.Restriction{Setting: "secret"}

// restrictions returns the restrictions that the plan has or could have. It omits those of disabled
// features, because removing a feature widens nothing.
func (p *plan) restrictions() (all []restriction) {
	add := func(key string, values []string, effect string) {
		all = append(all, restriction{state.Restriction{Setting: key}, values, effect})
	}
	cfg := p.cfg
	var secret []string
	if p.private.Secrets != nil && !cfg.SecretOptional {
		secret = []string{"required"}
	}
	add(secretRestriction.Setting, secret, "nodes would need no secret")
	add("allow_file", pathValues(cfg.AllowFile), "unlisted nodes would be admitted")
	add("swarm_key_file", pathValues(cfg.SwarmKeyFile), "nodes would need no swarm key")
	add("operator", cfg.Operator, "nodes would need no certificate")
	if len(cfg.Operator) > 0 {
		add("revoked_file", pathValues(cfg.RevokedFile), "revoked nodes would be admitted again")
	}
	if cfg.Mirror != "" && !cfg.MirrorIsExposed() { // An exposed one contacts no origin without the list.
		add("mirror_origin", cfg.MirrorOrigin, "the mirror would contact any origin")
	}
	if cfg.Proxy != "" {
		add("proxy_names", cfg.ProxyNames, "the proxy would reach all services")
	}
	return slices.Concat(all, allowRestrictions(cfg), p.pinRestrictions())
}

// allowRestrictions returns the allow list of each exposed service. One backend without a list
// opens the service to all members.
func allowRestrictions(cfg config.Config) (all []restriction) {
	exposed, _, _ := cfg.Services() // cfg has been validated.
	backends := map[string][]tunnel.ExposeSpec{}
	for _, s := range exposed {
		name := strings.ToLower(s.Name)
		backends[name] = append(backends[name], s)
	}
	for _, name := range slices.Sorted(maps.Keys(backends)) {
		r := restriction{state.Restriction{Setting: "expose", Service: name, Option: "allow"}, nil, "every member could call " + name}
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
func (p *plan) pinRestrictions() (all []restriction) {
	s, _ := p.cfg.Forwarding() // The settings have been validated.
	pins := map[string][]string{}
	proxyReachesAll := s.Proxy.Listen != "" && len(s.Proxy.Names) == 0 && !s.Proxy.OnlyNames
	for r := range p.lastRun.Restrictions { // unordered: sorted below
		if r.Setting == "connect" && proxyReachesAll {
			pins[r.Service] = nil
		}
	}
	for _, entry := range slices.Concat(s.Connect, s.Proxy.Names) {
		name := strings.ToLower(entry.Name)
		var peers []string
		for _, id := range entry.Peers {
			peers = append(peers, id.String())
		}
		for _, id := range entry.Nodes {
			peers = append(peers, id.String())
		}
		values := pins[name]
		if len(peers) > 0 || entry.OnlyPeers {
			values = append(values, fmt.Sprintf("'%s=… peer=%s'", name, cmp.Or(strings.Join(peers, ","), tunnel.EmptyList)))
		}
		pins[name] = values
	}
	for _, name := range slices.Sorted(maps.Keys(pins)) {
		all = append(all, restriction{state.Restriction{Setting: "connect", Service: name, Option: "peer"}, pins[name], "any member could pose as " + name})
	}
	return all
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

// checkRestrictions fails if the plan lacks a restriction of the last run that no reload drops.
func (p *plan) checkRestrictions() (err error) {
	if p.lastRun, err = state.ReadLastRun(p.cfg.State); err != nil {
		return err
	}
	q := p.running.reload
	for r := range p.lastRun.Restrictions { // unordered: at most one matches
		// The settings may still have it as a flag or a variable, which only a restart removes.
		if q.ConfirmAccess && q.Restriction == r.String() {
			p.dropped = append(p.dropped, r)
		}
	}
	var problems []string
	for _, r := range p.restrictions() {
		former := p.lastRun.Restrictions[r.Restriction]
		switch {
		case len(r.values) > 0 || former == nil || slices.Contains(p.dropped, r.Restriction):
		case q.ConfirmAccess && q.Restriction == "":
			p.dropped = append(p.dropped, r.Restriction)
		default:
			problems = append(problems, r.describeLoss(former, p.cfg.State))
		}
	}
	if problems != nil {
		return fmt.Errorf("%w: %s", tapestry.ErrOption, strings.Join(problems, "; "))
	}
	return nil
}

// describeLoss says how to restore or drop a missing restriction, which had the former values.
func (r restriction) describeLoss(former []string, dir string) string {
	flag := " --" + setting.Flag(r.Setting) + " "
	restore := flag + strings.Join(former, flag)
	if r.Restriction == secretRestriction {
		restore = " --join or --secret-file"
	}
	return fmt.Sprintf("a restriction of the last run is missing, so %s: restore%s, or drop it with: tapestry reload --confirm-access %s --state %s",
		r.effect, restore, localpath.ShellWord(r.String()), localpath.ShellWord(dir))
}
