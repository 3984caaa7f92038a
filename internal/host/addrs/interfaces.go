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
	// Connecting a UDP socket selects a route, but sends nothing. These are documentation addresses.
	for _, far := range []string{"198.51.100.1:9", "[2001:db8::1]:9"} {
		if c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(far))); err == nil {
			all[c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()] = DefaultRoute
			c.Close()
		}
	}
	return all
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
