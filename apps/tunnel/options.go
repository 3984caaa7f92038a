package tunnel

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/service"
)

// An optionTable has the options of the connected services by name, in lower case. Ports, the proxy
// and Pipe all consult it, so that no way to a service bypasses its pinned peers.
type optionTable map[string]serviceOptions

// serviceOptions are the merged options of a service's entries. The two sources stay apart, so that
// a command can neither widen the pins of the settings nor redirect their ports.
type serviceOptions struct{ settings, commands ConnectSpec }

func (t optionTable) add(entry ConnectSpec, configured bool) {
	name := strings.ToLower(entry.Name)
	o := t[name]
	if configured {
		o.settings.merge(entry)
	} else {
		o.commands.merge(entry)
	}
	t[name] = o
}

// forPort returns the options in effect for a port. It inherits only pins, because a service has
// several ports in order to route them differently.
func (t optionTable) forPort(spec ConnectSpec, configured bool) ConnectSpec {
	spec.inheritPins(t[spec.Name].settings)
	if !configured {
		spec.inheritPins(t[spec.Name].commands)
	}
	return spec
}

// forName returns the options in effect for a connection of the proxy or of Pipe.
func (t optionTable) forName(spec ConnectSpec) ConnectSpec {
	for _, from := range []ConnectSpec{t[spec.Name].settings, t[spec.Name].commands} {
		spec.inheritPins(from)
		spec.inheritRouting(from)
	}
	return spec
}

// merge adds the pins of entry, and its other options unless s has them.
func (s *ConnectSpec) merge(entry ConnectSpec) {
	s.Peers = slices.Concat(s.Peers, entry.Peers)
	s.Nodes = slices.Concat(s.Nodes, entry.Nodes)
	s.OnlyPeers = s.OnlyPeers || entry.OnlyPeers
	s.inheritRouting(entry)
}

func (s *ConnectSpec) inheritPins(from ConnectSpec) {
	if !s.hasPins() {
		s.Peers, s.Nodes = from.Peers, from.Nodes
		s.OnlyPeers = from.OnlyPeers
	}
}

func (s *ConnectSpec) inheritRouting(from ConnectSpec) {
	if s.Prefer == "" && s.LocalOnly == "" {
		s.Prefer = from.Prefer
		s.LocalOnly = from.LocalOnly
	}
	s.Affinity = cmp.Or(s.Affinity, from.Affinity)
	s.Grace = cmp.Or(s.Grace, from.Grace)
}

// updateOptions rebuilds the table, and applies it to new connections. It requires f.mu.
func (f *Forwarder) updateOptions() {
	f.options = optionTable{}
	for _, entry := range f.entries {
		f.options.add(entry, true)
	}
	for _, p := range f.ports {
		if !p.configured && p.ctx.Err() == nil {
			f.options.add(p.spec, false)
		}
	}
	for _, p := range f.ports {
		p.updateRoute()
	}
}

// resolve is optionTable.forName with the current table.
func (f *Forwarder) resolve(spec ConnectSpec) ConnectSpec {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.options.forName(spec)
}

// settingsTrust reports whether any entry of the settings may use a replica of the named service.
// Entries that are draining must satisfy this besides their own pins.
func (f *Forwarder) settingsTrust(name string, replica service.Addr) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.options[name].settings.trusts(replica)
}
