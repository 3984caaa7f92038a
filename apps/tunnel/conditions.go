package tunnel

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// Conditions lists the backends that get no connections, and the ports that lead nowhere.
func (f *Forwarder) Conditions() (all []tapestry.Condition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range f.backends {
		if c, ok := b.condition(); ok && b.ctx.Err() == nil {
			all = append(all, c)
		}
	}
	for _, p := range f.ports {
		if p.ctx.Err() == nil {
			all = append(all, p.conditions()...)
		}
	}
	return all
}

// Failures returns why backends get no connections, by the name of their service.
func (f *Forwarder) Failures() map[string][]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := map[string][]string{}
	for _, b := range f.backends {
		if _, ok := b.condition(); ok && b.ctx.Err() == nil {
			all[b.name] = append(all[b.name], cmp.Or(b.err, b.exposure.err).Error())
		}
	}
	return all
}

// condition requires Forwarder.mu.
func (b *backend) condition() (c health.Condition, ok bool) {
	e := b.exposure
	c = health.Condition{
		Kind: "backend_down", Subject: b.name + "=" + b.address, Severity: health.Error,
		Fix: "start or repair the server at " + b.address + ", or correct its check",
	}
	switch {
	case b.health == down && slices.ContainsFunc(e.backends.Replicas, func(other *backend) bool { return other.health != down }):
		c.Text = fmt.Sprintf("%s is not served by %s: %v", b.name, b.address, b.err)
	case e.err != nil:
		c.Kind, c.Subject = "service_unpublished", b.name
		c.Text = fmt.Sprintf("%s is not published: %v", b.name, e.err)
		c.Fix = "resolve the node's other conditions; the daemon keeps retrying"
		if errors.Is(e.err, tapestry.ErrDraining) {
			c.Severity, c.Fix = health.Warning, "restart the daemon to publish it again"
		}
	case b.health == down && !e.published:
		c.Text = fmt.Sprintf("%s is not published: %v", b.name, b.err)
	}
	return c, c.Text != ""
}

// conditions requires Forwarder.mu.
func (p *port) conditions() (all []health.Condition) {
	subject := p.name + "=" + p.addr.String()
	if err := p.listenError(); err != nil {
		all = append(all, health.Condition{
			Kind: "port_unavailable", Subject: subject, Severity: health.Error,
			Text: fmt.Sprintf("connect %s cannot use its port: %v", p.name, err),
			Fix:  "free the port, or correct the address and reload; the daemon keeps retrying",
		})
	}
	if r := p.route.Load(); r.unserved.Load() {
		c := health.Condition{
			Kind: "no_replicas", Subject: subject, Severity: health.Error,
			Text: fmt.Sprintf("%s has no available replica, so connections to %s fail", p.name, p.addr),
			Fix:  "check the name, and tapestry status on the hosts that expose it",
		}
		if r.hasPins() || r.LocalOnly != "" {
			c.Text += "; its options peer or local-only may exclude some"
		}
		all = append(all, c)
	}
	return all
}
