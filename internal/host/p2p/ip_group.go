package p2p

import (
	"net"

	asnutil "github.com/libp2p/go-libp2p-asn-util"
	"github.com/libp2p/go-libp2p-kbucket/peerdiversity"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// group returns a label for the network that a node is in. The tables prefer neighbors with
// different labels. The label comes from the address of the node's connection, which the node
// cannot make up. Without a connection it comes from the first public address in the node's
// record. Nodes in private networks and on this machine have none.
func (cn *connector) group(id idspace.ID, record *wire.SignedRecord) string {
	if p, ok := cn.book.Peer(id); ok {
		for _, c := range cn.host.Network().ConnsToPeer(p) {
			if !c.Stat().Limited {
				return groupOf(c.RemoteMultiaddr())
			}
		}
	}
	rec, err := record.Node()
	if err != nil {
		return ""
	}
	for _, raw := range rec.Addrs {
		a, err := multiaddr.NewMultiaddrBytes(raw)
		if err != nil {
			continue
		}
		if g := groupOf(a); g != "" {
			return g
		}
	}
	return ""
}

// groupOf returns the label of an address. For IPv4 that is the /16, or the /8 if one owner has
// all of it. For IPv6 it is the autonomous system, or the /32 if that is not known. Names,
// relayed and private addresses have none.
func groupOf(a multiaddr.Multiaddr) string {
	if _, err := a.ValueForProtocol(multiaddr.P_CIRCUIT); err == nil || !manet.IsPublicAddr(a) {
		return ""
	}
	ip, err := manet.ToIP(a)
	if err != nil {
		return "" // a DNS name
	}
	if ip.To4() == nil && asnutil.AsnForIPv6(ip) == 0 {
		return ip.Mask(net.CIDRMask(32, 128)).String()
	}
	return string(peerdiversity.IPGroupKey(ip))
}
