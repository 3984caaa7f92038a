package stores

import (
	"fmt"
	"slices"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// Status describes a store.
type Status struct {
	Name string `json:"name"`
	Spec
	Configured bool   `json:"configured"` // it is in the daemon's config file
	Healthy    bool   `json:"healthy"`
	Trouble    string `json:"trouble,omitempty"` // why it is not healthy
	Objects    int    `json:"objects"`
}

func (st *store) status() Status {
	s := Status{Name: st.name, Spec: st.Spec, Configured: st.Configured, Healthy: true, Objects: st.set.len()}
	if err := st.monitor.health(); err != nil {
		s.Healthy, s.Trouble = false, err.Error()
	}
	return s
}

// Status describes one store.
func (s *Service) Status(name string) (Status, error) {
	st, err := s.find(name)
	if err != nil {
		return Status{}, err
	}
	return st.status(), nil
}

// Statuses describes all stores, in the order of their names.
func (s *Service) Statuses() []Status {
	all := []Status{}
	for _, st := range s.all() {
		all = append(all, st.status())
	}
	return all
}

// Conditions reports the problems of the stores, and a token that may have leaked.
func (s *Service) Conditions() (all []health.Condition) {
	for _, st := range s.all() {
		all = append(all, st.conditions()...)
		if isLoopback(st.URL) && hasRemotePeers(s.node.Host.Conns()) {
			all = append(all, health.Condition{
				Kind: "store_loopback", Subject: st.name, Severity: health.Warning,
				Text: fmt.Sprintf("clients on other hosts are sent to their own localhost for the store %s, whose url is %s", st.name, st.URL),
				Fix:  "register the store with an address that other hosts can connect to",
			})
		}
	}
	if e := s.exposure.Load(); e != nil && e.isCurrent() {
		all = append(all, health.Condition{
			Kind: "token_exposed", Severity: health.Warning,
			Text: "the HTTP token may have leaked: a client that sent it to /nearest was redirected to " + e.storeURL,
			Fix:  "omit the token from downloads; then put a new one into --http-token-file, and reload",
		})
	}
	if err := s.placer.lastFailure(); err != nil && !s.node.Draining() {
		all = append(all, health.Condition{
			Kind: "store_unpublished", Severity: health.Warning, Text: fmt.Sprintf("lookups may miss some objects of the stores: %v", err),
			Fix: "if this lasts, check the other members and the limits; this node keeps retrying",
		})
	}
	return all
}

func (st *store) conditions() []health.Condition {
	switch err, doubt := st.monitor.health(), st.monitor.lastDoubt(); {
	case err != nil && err != errUnchecked:
		return []health.Condition{{
			Kind: "store_down", Subject: st.name, Severity: health.Error,
			Text: fmt.Sprintf("lookups omit the store %s, which fails its check: %v", st.name, err),
			Fix:  "start the store, announce what it has now, or correct its url or check; it is listed again within seconds",
		}}
	case doubt != nil:
		return []health.Condition{{
			Kind: "store_unverified", Subject: st.name, Severity: health.Warning,
			Text: fmt.Sprintf("downloads from the store %s may fail: %v", st.name, doubt),
			Fix:  "correct its url or its permissions; if it needs credentials, set its check",
		}}
	}
	return nil
}

// hasRemotePeers reports whether one of conns leads to another machine.
func hasRemotePeers(conns []network.Conn) bool {
	own, _ := manet.InterfaceMultiaddrs() // Without them, only loopback counts as this machine.
	return slices.ContainsFunc(conns, func(c network.Conn) bool {
		remote := c.RemoteMultiaddr()
		sameIP := func(a multiaddr.Multiaddr) bool { return len(remote) > 0 && a.Equal(remote[:1]) }
		return !manet.IsIPLoopback(remote) && !slices.ContainsFunc(own, sameIP)
	})
}

// An exposure is a redirect after which a client may have sent the HTTP token to a store.
type exposure struct {
	storeURL  string
	isCurrent func() bool // the token has not been replaced since
}

// ReportExposedToken makes Conditions warn of such a redirect for as long as isCurrent is true.
func (s *Service) ReportExposedToken(storeURL string, isCurrent func() bool) {
	s.exposure.Store(&exposure{storeURL, isCurrent})
}
