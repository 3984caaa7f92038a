package daemon

import (
	"fmt"
	"net"
	"slices"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// accessOf determines who may join, and warns of settings that do not restrict access as their
// author probably expects.
func accessOf(cfg config.Config, hasSecret bool) control.Access {
	access := control.Access{By: []string{}, SecretOptional: hasSecret && cfg.SecretOptional}
	for _, r := range []struct {
		name string
		on   bool
	}{
		{"secret", hasSecret && !cfg.SecretOptional}, {"allow file", cfg.AllowFile != ""},
		{"certificate", len(cfg.Operator) > 0}, {"swarm key", cfg.SwarmKeyFile != ""},
	} {
		if r.on {
			access.By = append(access.By, r.name)
		}
	}
	access.Exposed = slices.ContainsFunc(cfg.Listen, func(text string) bool {
		a, err := multiaddr.NewMultiaddr(text)
		return err == nil && !manet.IsIPLoopback(a)
	})
	access.Warnings = append(accessWarnings(cfg, access), mirrorWarnings(cfg, access)...)
	return access
}

// accessConditions converts the warnings of access.
func accessConditions(access control.Access) (all []health.Condition) {
	for _, w := range access.Warnings {
		all = append(all, health.Condition{
			Kind: "access", Subject: w, Severity: health.Warning, Text: w, Fix: "unless this is intended, change the setting and restart",
		})
	}
	return all
}

func accessWarnings(cfg config.Config, access control.Access) (all []string) {
	if len(access.By) == 0 {
		return nil
	}
	for name, addr := range map[string]string{"http": cfg.HTTP, "mirror": cfg.Mirror} {
		if host, _, err := net.SplitHostPort(addr); err == nil && host != "localhost" && !net.ParseIP(host).IsLoopback() {
			all = append(all, fmt.Sprintf("the overlay is private, but --%s %s serves anyone who can reach that port", name, addr))
		}
	}
	slices.Sort(all)
	return all
}

// checkConsent refuses to run an open overlay unless the settings ask for one.
func (p *plan) checkConsent() error {
	if p.private.Secrets != nil || p.cfg.NeedsNoSecret() {
		return nil
	}
	return fmt.Errorf("%w: this daemon has seeds or former neighbors, but no secret, so anyone could join its overlay: "+
		"for a private overlay, pass --join TOKEN or --secret-file FILE; for an open one, pass --private=false", tapestry.ErrOption)
}

// Access describes who may join the daemon's overlay.
func (d *Daemon) Access() control.Access { return d.guard.current() }

func (g *guard) current() control.Access {
	secrets := int(g.secretCount.Load())
	access := accessOf(g.configWithLists(), secrets > 0)
	access.Secrets = secrets
	access.Summary = access.Summarize()
	return access
}

// natOptions returns the node's options for relaying, port mapping and bulk connections.
func (d *Daemon) natOptions() (options []tapestry.Option) {
	if d.cfg.SwarmKeyFile == "" && d.cfg.AllowFile == "" { // Peers with these would refuse the connections.
		options = append(options, tapestry.WithBulkConnections())
	}
	if !d.cfg.PortMapping {
		options = append(options, tapestry.WithoutPortMapping())
	}
	bytes, duration := int64(tapestry.DefaultRelayBytes), tapestry.DefaultRelayTime
	if len(d.guard.access.By) > 0 {
		bytes, duration = 0, 0
	}
	if d.cfg.RelayMaxBytes >= 0 {
		bytes = d.cfg.RelayMaxBytes
	}
	if d.cfg.RelayMaxTime >= 0 {
		duration = d.cfg.RelayMaxTime
	}
	return append(options, tapestry.WithRelayLimits(bytes, duration))
}
