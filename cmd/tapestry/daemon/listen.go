package daemon

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// checkListen returns an error if any listen address is unusable. libp2p alone would start as long
// as one address works, and would share a TCP port with another daemon (SO_REUSEPORT), so that each
// daemon would receive half of the other's connections.
func checkListen(addrs []string) error {
	for _, text := range addrs {
		a, err := multiaddr.NewMultiaddr(text)
		if err != nil {
			return fmt.Errorf("listen: %q: %w", text, err)
		}
		network, at, err := manet.DialArgs(a)
		if err != nil {
			continue // not a plain IP address; leave it to libp2p
		}
		if err := tryListen(network, at); err != nil && !familyUnavailable(a, err) {
			return fmt.Errorf("listen: %s: %w: stop the program that uses it, or choose another address with --listen", text, err)
		}
	}
	return nil
}

// familyUnavailable reports whether err means that the host lacks IPv6 or IPv4. The daemon runs
// without the missing family.
func familyUnavailable(a multiaddr.Multiaddr, err error) bool {
	return errors.Is(err, syscall.EAFNOSUPPORT) || manet.IsIPUnspecified(a) && errors.Is(err, syscall.EADDRNOTAVAIL)
}

// tryListen binds the address exclusively and releases it again.
func tryListen(network, at string) error {
	if strings.HasPrefix(network, "udp") {
		c, err := net.ListenPacket(network, at)
		if err != nil {
			return err
		}
		return c.Close()
	}
	l, err := net.Listen(network, at)
	if err != nil {
		return err
	}
	return l.Close()
}
