package containers

import (
	"fmt"
	"slices"
	"strings"
)

// The TOML parser of containerd 1 rejects a bracket within a table header, even in quotes.
// containerd then ignores the whole hosts.toml, including its certificates.
const (
	ipv6Limit  = "containerd before 2.0 ignores a hosts.toml that lists an IPv6 address"
	ipv6Advice = "give --at a host name that resolves to the address, or run the mirror on 127.0.0.1"
)

func hasIPv6(address string) bool { return strings.Contains(address, "[") }

// listsIPv6 reports whether the file has an IPv6 address in a table header.
func (f hostsFile) listsIPv6() bool {
	return slices.ContainsFunc(f.doc.statements, func(s statement) bool {
		return s.header && slices.ContainsFunc(s.key, hasIPv6)
	})
}

// rejectsIPv6 reports whether containerd is known to be older than 2.0.
func (c *containerd) rejectsIPv6() bool { return c.release() != 0 && c.release() < release20 }

// checkIPv6 returns an error if the mirror has an IPv6 address, and containerd may reject that.
func (c *containerd) checkIPv6() error {
	switch {
	case !hasIPv6(c.Mirror) || c.release() >= release20:
		return nil
	case c.config != nil && c.config.release >= release20: // Its config version requires that.
		return nil
	case c.rejectsIPv6():
		return fmt.Errorf("mirror address %q: %s: %s", c.Mirror, ipv6Limit, ipv6Advice)
	}
	return fmt.Errorf("mirror address %q: %s: %s; for a newer containerd, give --containerd-version", c.Mirror, ipv6Limit, ipv6Advice)
}

// brokenByIPv6 returns a file on disk that containerd ignores because of an installation, or "".
func (c *containerd) brokenByIPv6() string {
	for _, name := range c.files() {
		text, err := c.readDisk(c.resolve(name))
		if err != nil {
			continue // hostDirs reports it
		}
		if f, err := parseHosts(text); err == nil && slices.ContainsFunc(f.installed(), hasIPv6) && c.rejectsIPv6() {
			return name
		}
	}
	return ""
}

// inspectIPv6 explains what an IPv6 address of the mirror does to containerd.
func (c *containerd) inspectIPv6(r *Report) {
	name := c.brokenByIPv6()
	switch err := c.checkIPv6(); {
	case name != "":
		r.Problem = &Problem{Text: fmt.Sprintf("%s, as %s does. Install again: %s", ipv6Limit, name, ipv6Advice)}
	case err != nil && c.rejectsIPv6():
		r.Problem = &Problem{Text: err.Error()}
	case err != nil:
		r.note("%v", err)
	}
}
