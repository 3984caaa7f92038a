package tunnel

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
)

// Narrow is for settings that cannot be applied as a whole. Until the next Configure, it excludes
// the callers, replicas and proxy names that s excludes, and resets their connections. It permits
// nothing new, and starts or stops no entry. It returns the keys of the settings that it narrowed.
func (f *Forwarder) Narrow(s Settings) (keys []string) {
	defer f.recheck()
	f.mu.Lock()
	defer f.mu.Unlock()
	next := optionTable{}
	for _, entry := range slices.Concat(s.Connect, s.Proxy.Names) {
		next.add(entry, true)
	}
	for _, b := range f.backends {
		if b.configured && b.narrow(s.Expose) {
			keys = append(keys, "expose")
		}
	}
	for _, p := range f.ports {
		if p.configured && p.narrow(s.Connect, next) {
			keys = append(keys, "connect")
		}
	}
	if f.proxy != nil && f.proxy.narrow(s.Proxy, next) {
		keys = append(keys, "proxy_names")
	}
	for name, o := range next {
		f.narrowInherited(name, o.settings)
	}
	f.updateOptions()
	return slices.Compact(keys)
}

// successors returns the entries with the key own or, if the address has changed, with its name.
func successors[S ExposeSpec | ConnectSpec](entries []S, own entryKey, keyOf func(S) entryKey) []S {
	named := slices.DeleteFunc(slices.Clone(entries), func(s S) bool { return !strings.EqualFold(keyOf(s).name, own.name) })
	if same := slices.DeleteFunc(slices.Clone(named), func(s S) bool { return keyOf(s).address != own.address }); len(same) > 0 {
		return same
	}
	return named
}

// narrow excludes the callers that none of the backend's successors allows.
func (b *backend) narrow(entries []ExposeSpec) (changed bool) {
	entries = successors(entries, entryKey{b.name, b.address}, func(s ExposeSpec) entryKey { return entryKey{s.Name, s.Backend} })
	cfg := *b.config.Load()
	kept := map[tapestry.ID]bool{}
	for _, s := range entries {
		callers, err := s.allowed()
		if err != nil || callers == nil {
			return false
		}
		maps.Copy(kept, callers)
	}
	maps.DeleteFunc(kept, func(id tapestry.ID, _ bool) bool { return cfg.callers != nil && !cfg.callers[id] })
	if len(entries) == 0 || (cfg.callers != nil && len(kept) == len(cfg.callers)) {
		return false
	}
	var ids []string
	for id := range kept {
		ids = append(ids, id.String())
	}
	slices.Sort(ids)
	cfg.Allow = cmp.Or(strings.Join(ids, ","), EmptyList)
	cfg.callers = kept
	b.reconfigure(&cfg)
	return true
}

// narrow excludes the replicas that none of the port's successors trusts. It requires Forwarder.mu.
func (p *port) narrow(entries []ConnectSpec, next optionTable) (changed bool) {
	var wanted ConnectSpec
	for _, s := range successors(entries, entryKey{p.name, p.spec.Listen}, func(s ConnectSpec) entryKey { return entryKey{s.Name, s.Listen} }) {
		s.inheritPins(next[p.name].settings)
		wanted.merge(s)
	}
	return p.spec.narrowPins(p.route.Load().ConnectSpec, wanted)
}

// narrow excludes the names and replicas that wanted does not list. It requires Forwarder.mu.
func (p *proxy) narrow(wanted ProxySpec, next optionTable) (changed bool) {
	if !wanted.OnlyNames && len(wanted.Names) == 0 {
		return false
	}
	now := p.spec.Load()
	reachesAll := !now.OnlyNames && len(now.Names) == 0
	kept := ProxySpec{Listen: now.Listen, OnlyNames: true}
	for _, w := range wanted.Names {
		s := ConnectSpec{Name: w.Name}
		if i := slices.IndexFunc(now.Names, func(s ConnectSpec) bool { return s.Name == w.Name }); i >= 0 {
			s = now.Names[i]
		} else if !reachesAll {
			continue
		}
		if s.narrowPins(p.f.options.forName(s), next.forName(w)) {
			changed = true
		}
		kept.Names = append(kept.Names, s)
	}
	p.spec.Store(&kept)
	return changed || reachesAll || len(kept.Names) < len(now.Names)
}

// narrowInherited narrows the pins of connections that have none of their own. It requires f.mu.
func (f *Forwarder) narrowInherited(name string, wanted ConnectSpec) {
	merged := f.options[name].settings
	merged.Name = name
	if merged.narrowPins(f.options.forName(merged), wanted) {
		f.entries = slices.DeleteFunc(f.entries, func(s ConnectSpec) bool { return strings.EqualFold(s.Name, name) })
		f.entries = append(f.entries, merged)
	}
}

// narrowPins pins the peers that both now and wanted trust, unless wanted trusts all those of now.
func (s *ConnectSpec) narrowPins(now, wanted ConnectSpec) (changed bool) {
	unwantedNode := func(id tapestry.ID) bool { return !wanted.pins(id) }
	unwantedPeer := func(p peer.ID) bool { return unwantedNode(tapestry.NodeIDFromPeer(p)) }
	losesAny := slices.ContainsFunc(now.Peers, unwantedPeer) || slices.ContainsFunc(now.Nodes, unwantedNode)
	if !wanted.hasPins() || (now.hasPins() && !losesAny) {
		return false
	}
	now.inheritPins(wanted)
	s.Peers = slices.DeleteFunc(slices.Clone(now.Peers), unwantedPeer)
	s.Nodes = slices.DeleteFunc(slices.Clone(now.Nodes), unwantedNode)
	s.OnlyPeers = true
	return true
}
