package addrs

import (
	"net"
	"net/netip"
	"regexp"
)

// Interfaces classifies the IP addresses of this computer's network interfaces.
type Interfaces map[netip.Addr]Kind

// A Kind is the role of an interface address.
type Kind uint8

// The kinds. The zero Kind belongs to an address that no interface has.
const (
	DefaultRoute Kind = iota + 1 // the source address of the default route
	Ordinary
	Bridge // the host's side of a network of containers or virtual machines
)

// bridgeName matches the interfaces that container runtimes, CNI plugins and hypervisors create. A
// name such as br0 is left out, because such a bridge usually has the host's LAN address.
var bridgeName = regexp.MustCompile(`^(docker|br-|veth|virbr|vmnet|vboxnet|podman|nerdctl|cni|cbr|flannel|cali|tunl|vxlan|cilium|weave|kube-|nodelocaldns|lx[cd]br|incusbr)`)

// Local returns this computer's interfaces, as far as they can be read.
func Local() Interfaces {
	all := Interfaces{}
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		kind := Ordinary
		if bridgeName.MatchString(i.Name) {
			kind = Bridge
		}
		assigned, _ := i.Addrs()
		for _, a := range assigned {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil {
				all[prefix.Addr()] = kind
			}
		}
	}
	for _, far := range []string{"198.51.100.1", "2001:db8::1"} { // documentation addresses
		if ip := Source(netip.MustParseAddr(far)); ip.IsValid() {
			all[ip] = DefaultRoute
		}
	}
	return all
}

// Source returns the source address of packets to the given address, or zero if there is no route.
func Source(to netip.Addr) netip.Addr {
	// Connecting a UDP socket selects a route, but sends nothing.
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// Subnets returns the networks to which this computer is attached, except those of its containers.
func Subnets() (all []netip.Prefix) {
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		if bridgeName.MatchString(i.Name) {
			continue
		}
		assigned, _ := i.Addrs()
		for _, a := range assigned {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil {
				all = append(all, prefix.Masked())
			}
		}
	}
	return all
}

// AddsTo reports whether all has an address that former lacks, and that other computers may reach.
func (all Interfaces) AddsTo(former Interfaces) bool {
	for ip, kind := range all {
		if former[ip] == 0 && kind != Bridge && ip.IsGlobalUnicast() {
			return true
		}
	}
	return false
}

// Replaces reports whether an address of former is gone, and all has another of the same kind and
// IP version. That tells a move to another network from an interface that is merely down.
func (all Interfaces) Replaces(former Interfaces) bool {
	for gone, kind := range former {
		if all[gone] != 0 || kind == Bridge || !gone.IsGlobalUnicast() {
			continue
		}
		for ip := range all {
			if all[ip] == kind && ip.Is4() == gone.Is4() && ip.IsGlobalUnicast() {
				return true
			}
		}
	}
	return false
}
