package p2p

import (
	"net/netip"
	"slices"
	"strconv"

	asnutil "github.com/libp2p/go-libp2p-asn-util"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// group returns a label for the IP network of a node. The routing tables prefer neighbors from
// different groups. The label is derived from the remote address of a direct connection, which the
// node cannot forge, or else from the first public address in its record. Nodes with only private
// or loopback addresses get "".
func (cn *connector) group(id idspace.ID, record *wire.SignedRecord) string {
	if p, ok := cn.book.Peer(id); ok {
		for _, c := range cn.host.ConnsToPeer(p) {
			if !c.Stat().Limited {
				return groupOf(c.RemoteMultiaddr())
			}
		}
	}
	rec, err := record.Node()
	if err != nil {
		return ""
	}
	for _, a := range records.AddrsOf(rec) {
		if g := groupOf(a); g != "" {
			return g
		}
	}
	return ""
}

// groupOf returns the group of an address. For IPv4 it is the /16, or the /8 if that has a single
// owner. For IPv6 it is the autonomous system, or the /32 if that is unknown. DNS names, relayed
// addresses and private addresses get "".
func groupOf(a multiaddr.Multiaddr) string {
	if addrs.IsRelayed(a) || !manet.IsPublicAddr(a) {
		return ""
	}
	ip, err := manet.ToIP(a)
	if err != nil {
		return "" // a DNS name
	}
	addr, _ := netip.AddrFromSlice(ip)
	addr = addr.Unmap()
	bits := 16
	if addr.Is6() {
		if asn := asnutil.AsnForIPv6(ip); asn != 0 {
			return strconv.FormatUint(uint64(asn), 10)
		}
		bits = 32
	} else if slices.Contains(singleOwnerBlocks, addr.As4()[0]) {
		bits = 8
	}
	return netip.PrefixFrom(addr, bits).Masked().Addr().String()
}

// singleOwnerBlocks are the first octets of the /8 blocks that were each assigned to one
// organization.
var singleOwnerBlocks = []byte{12, 17, 19, 38, 48, 53, 56, 73}
