package config

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

var errAnnounce = errors.New("want a multiaddr such as /ip4/192.0.2.7/udp/4160/quic-v1, or HOST:PORT")

// Announced returns the addresses to advertise to other nodes. If it returns none, the host
// advertises its own listen addresses.
func (c Config) Announced() (all []multiaddr.Multiaddr, err error) {
	for _, text := range c.Announce {
		addrs, err := c.announced(strings.TrimSpace(text))
		if err != nil {
			return nil, fmt.Errorf("announce: %q: %w", text, err)
		}
		all = append(all, addrs...)
	}
	return all, nil
}

func (c Config) announced(text string) ([]multiaddr.Multiaddr, error) {
	if !strings.HasPrefix(text, "/") {
		return c.expandHostPort(text)
	}
	text, _, _ = strings.Cut(text, "/p2p/") // accept addresses as the daemon prints them, with a peer ID
	a, err := multiaddr.NewMultiaddr(text)
	if err != nil {
		return nil, err
	}
	protocols := a.Protocols()
	switch last := protocols[len(protocols)-1]; last.Code {
	case multiaddr.P_IP4, multiaddr.P_IP6, multiaddr.P_DNS, multiaddr.P_DNS4, multiaddr.P_DNS6, multiaddr.P_UDP, multiaddr.P_CIRCUIT:
		return nil, fmt.Errorf("not dialable because it ends in %s: %w", last.Name, errAnnounce)
	}
	return []multiaddr.Multiaddr{a}, checkAnnounced(a)
}

// expandHostPort converts HOST:PORT to one multiaddr per transport that the daemon listens on.
func (c Config) expandHostPort(hostPort string) (all []multiaddr.Multiaddr, err error) {
	host, port, err := net.SplitHostPort(hostPort)
	if err != nil || host == "" {
		return nil, errAnnounce
	}
	kind := "dns"
	if ip := net.ParseIP(host); ip != nil && ip.To4() != nil {
		kind = "ip4"
	} else if ip != nil {
		kind = "ip6"
	}
	for _, transport := range []struct{ listens, format string }{{"/udp/", "/%s/%s/udp/%s/quic-v1"}, {"/tcp/", "/%s/%s/tcp/%s"}} {
		if !slices.ContainsFunc(c.Listen, func(a string) bool { return strings.Contains(a, transport.listens) }) {
			continue
		}
		a, err := multiaddr.NewMultiaddr(fmt.Sprintf(transport.format, kind, host, port))
		if err == nil {
			err = checkAnnounced(a)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	return all, nil
}

// checkAnnounced rejects wildcard addresses and port 0, which are valid for listening but cannot be
// dialed.
func checkAnnounced(a multiaddr.Multiaddr) error {
	if manet.IsIPUnspecified(a) {
		return errors.New("a wildcard for all addresses cannot be dialed: specify one that other nodes can reach")
	}
	for _, code := range []int{multiaddr.P_UDP, multiaddr.P_TCP} {
		if port, err := a.ValueForProtocol(code); err == nil && port == "0" {
			return errors.New("port 0 cannot be dialed: specify the port that other nodes use")
		}
	}
	return nil
}
