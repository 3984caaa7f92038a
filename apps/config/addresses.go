package config

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// defaultListen is port 4160 on all IPv4 and IPv6 interfaces.
const defaultListen = ":4160"

// expandListen converts listen addresses to multiaddrs.
func (c Config) expandListen(texts []string) (all []string, err error) {
	for _, text := range texts {
		if strings.Trim(text, "0123456789") == "" { // a port alone
			text = ":" + text
		}
		parsed, err := addrs.ParseListen(text)
		if err != nil {
			return nil, fmt.Errorf("listen: %q: %w", text, err)
		}
		for _, a := range parsed {
			// libp2p does not support swarm keys over QUIC. validate reports an explicit QUIC address.
			if c.SwarmKeyFile == "" || len(parsed) == 1 || strings.Contains(a.String(), "/tcp/") {
				all = append(all, a.String())
			}
		}
	}
	return all, nil
}

// Sources returns the configured sources of bootstrap peers.
func (c Config) Sources() ([]tapestry.SeedSource, error) {
	all, err := c.seeds()
	if c.SeedFile != "" {
		all = append(all, tapestry.SeedFile{Path: c.SeedFile})
	}
	return all, err
}

func (c Config) seeds() ([]tapestry.SeedSource, error) {
	if len(c.Seed) == 0 {
		return nil, nil
	}
	for _, text := range c.Seed {
		if _, err := token.Parse(text); err == nil {
			return nil, errors.New("seed: this is a token: pass it to --join")
		}
		if token.LooksLikeSecret(text) {
			return nil, errors.New("seed: this looks like a secret: put it into a file for --secret-file")
		}
		if _, err := bootstrap.Parse(text); err != nil {
			return nil, fmt.Errorf("seed: %w", err)
		}
	}
	source, err := tapestry.ParseSeeds(c.Seed...)
	return []tapestry.SeedSource{source}, err
}
