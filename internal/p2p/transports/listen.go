package transports

import (
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

// CheckListen returns an error if any listen address is unusable. libp2p alone would start as long
// as one address works, and would share a TCP port with another host (SO_REUSEPORT), so that each
// would receive half of the other's connections.
func CheckListen(listen ...multiaddr.Multiaddr) error {
	for _, a := range listen {
		network, at, err := manet.DialArgs(a)
		if err != nil {
			continue // not a plain IP address; leave it to libp2p
		}
		if err := tryListen(network, at); err != nil && !familyUnavailable(a, err) {
			return fmt.Errorf("%s: %w: stop the program that uses it, or choose another address", a, err)
		}
	}
	return nil
}

// New ports are below those that operating systems assign to outgoing connections, and Kubernetes
// to services, so they are likely to be free again after a restart.
const (
	firstPort = 20000
	numPorts  = 10000
)

// AssignPorts checks the listen addresses, and replaces port 0 in them with each of the former
// ports that is free. If none is, it uses a new port, and appends that to former.
func AssignPorts(listen []multiaddr.Multiaddr, former []uint16) (assigned []multiaddr.Multiaddr, ports []uint16, err error) {
	if err := CheckListen(listen...); err != nil {
		return nil, nil, err
	}
	var fixed, variable []multiaddr.Multiaddr
	for _, a := range listen {
		if len(a) > 1 && (a[1].String() == "/tcp/0" || a[1].String() == "/udp/0") {
			variable = append(variable, a)
		} else {
			fixed = append(fixed, a)
		}
	}
	for _, port := range former {
		if at := withPort(variable, port); CheckListen(at...) == nil {
			assigned = append(assigned, at...)
		}
	}
	if len(assigned) > 0 || len(variable) == 0 {
		return append(fixed, assigned...), former, nil
	}
	for _, i := range rand.Perm(numPorts) {
		port := uint16(firstPort + i)
		assigned = withPort(variable, port)
		if err = CheckListen(assigned...); err == nil {
			return append(fixed, assigned...), append(former, port), nil
		}
	}
	return nil, nil, err
}

// withPort returns the TCP and UDP addresses with another port.
func withPort(listen []multiaddr.Multiaddr, port uint16) (changed []multiaddr.Multiaddr) {
	for _, a := range listen {
		transport := multiaddr.StringCast(fmt.Sprintf("/%s/%d", a[1].Protocol().Name, port))
		changed = append(changed, slices.Concat(a[:1], transport, a[2:]))
	}
	return changed
}

// familyUnavailable reports whether err means that the host lacks IPv6 or IPv4. The node runs
// without the missing family.
func familyUnavailable(a multiaddr.Multiaddr, err error) bool {
	return socket.IsError(err, syscall.EAFNOSUPPORT) || (manet.IsIPUnspecified(a) && socket.IsError(err, syscall.EADDRNOTAVAIL))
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
