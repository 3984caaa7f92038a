package dialback

import (
	"errors"
	"net"
	"syscall"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// RouteMTU returns the kernel's path MTU for a, in bytes. The kernel derives it from the interface
// and from ICMP errors. No packet is sent.
func RouteMTU(a multiaddr.Multiaddr) (bytes int, err error) {
	a, _ = peer.SplitAddr(a)
	_, at, err := manet.DialArgs(a)
	if err != nil {
		return 0, err
	}
	c, err := net.Dial("udp", at)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	raw, err := c.(*net.UDPConn).SyscallConn()
	if err != nil {
		return 0, err
	}
	level, option := syscall.IPPROTO_IP, syscall.IP_MTU
	if c.RemoteAddr().(*net.UDPAddr).IP.To4() == nil {
		level, option = syscall.IPPROTO_IPV6, syscall.IPV6_MTU
	}
	controlErr := raw.Control(func(fd uintptr) { bytes, err = syscall.GetsockoptInt(int(fd), level, option) })
	return bytes, errors.Join(controlErr, err)
}
