package config

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// Forwarding parses the settings expose, connect, proxy and proxy_names.
func (c Config) Forwarding() (s tunnel.Settings, err error) {
	s.Expose, s.Connect, err = c.Services()
	if err != nil {
		return s, err
	}
	s.Proxy, err = tunnel.ParseProxy(c.Proxy, c.ProxyNames)
	return s, err
}

// Services parses the settings expose and connect.
func (c Config) Services() (exposed []tunnel.ExposeSpec, connected []tunnel.ConnectSpec, err error) {
	for _, text := range c.Expose {
		spec, err := c.mappings.exposeSpec(text)
		if err != nil {
			return nil, nil, fmt.Errorf("expose: %w", err)
		}
		exposed = append(exposed, spec)
	}
	for _, text := range c.Connect {
		spec, err := c.mappings.connectSpec(text)
		if err != nil {
			return nil, nil, fmt.Errorf("connect: %w", err)
		}
		connected = append(connected, spec)
	}
	return exposed, connected, nil
}

// openQuote matches an entry that ends inside a quoted value.
var openQuote = regexp.MustCompile(`(^|\s)[\w.-]+=("[^"]*|'[^']*|“[^”]*|„[^“]*|‘[^’]*)$`)

// splitEntries splits a list of services at the commas outside quoted values.
func splitEntries(text string) (entries []string) {
	for part := range strings.SplitSeq(text, ",") {
		if last := len(entries) - 1; last >= 0 && openQuote.MatchString(entries[last]) {
			entries[last] += "," + part
		} else {
			entries = append(entries, part)
		}
	}
	return entries
}

// cleanEntry is like input.Clean, but keeps the quote that closes the last value.
func cleanEntry(text string) string {
	entry := input.Clean(text)
	_, trimmed, _ := strings.Cut(input.StripInvisible(text), entry)
	for _, r := range trimmed {
		if !openQuote.MatchString(entry) {
			break
		}
		entry += string(r)
	}
	return entry
}
