package tunnel

import (
	"encoding/binary"
	"net"
	"net/netip"

	"github.com/libp2p/go-libp2p/core/peer"
)

// Constants of version 2 of HAProxy's PROXY protocol.
const (
	proxySignature = "\r\n\r\n\x00\r\nQUIT\n"
	proxyCommand   = 0x21
	proxyTCP4      = 0x11
	proxyTCP6      = 0x21
	// proxyTypePeerID is the first TLV type that is reserved for applications.
	proxyTypePeerID = 0xe0
	// localHeader has the command LOCAL, which marks a health check.
	localHeader = proxySignature + "\x20\x00\x00\x00"
)

// proxyHeader returns the header for a caller. An unknown source is sent as 0.0.0.0: without an
// address, the server would use that of the connection, and take the caller for a local one.
func proxyHeader(source, destination netip.AddrPort, caller peer.ID) []byte {
	from := source.Addr().Unmap()
	if !from.IsValid() {
		from = netip.IPv4Unspecified()
	}
	family := byte(proxyTCP4)
	if from.Is6() {
		family = proxyTCP6
	}
	to := destination.Addr().AsSlice()
	if destination.Addr().BitLen() != from.BitLen() {
		to = make([]byte, from.BitLen()/8)
	}
	body := append(from.AsSlice(), to...)
	body = binary.BigEndian.AppendUint16(body, source.Port())
	body = binary.BigEndian.AppendUint16(body, destination.Port())
	body = appendWithLength(append(body, proxyTypePeerID), []byte(caller.String()))
	return appendWithLength(append([]byte(proxySignature), proxyCommand, family), body)
}

func appendWithLength(b, value []byte) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(value))), value...)
}

// sendHeader writes header to a new connection, and closes the connection if that fails.
func sendHeader(c net.Conn, header []byte) (net.Conn, error) {
	if _, err := c.Write(header); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}
