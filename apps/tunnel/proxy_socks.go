package tunnel

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// Constants of RFC 1928.
const (
	socksVersion = 5

	socksNoAuthentication = 0
	socksNoMethod         = 0xff

	socksConnect = 1

	socksIPv4 = 1
	socksName = 3
	socksIPv6 = 4

	socksSucceeded          = 0
	socksNotAllowed         = 2
	socksHostUnreachable    = 4
	socksRefused            = 5
	socksUnsupportedCommand = 7
	socksUnsupportedAddress = 8
)

// serveSOCKS serves a client whose version byte has been read.
func (p *proxy) serveSOCKS(ctx context.Context, local net.Conn) {
	host, ok := socksHandshake(local)
	if !ok {
		return
	}
	local.SetReadDeadline(time.Time{})
	remote, err := p.dial(ctx, host)
	switch {
	case err == nil:
		socksReply(local, socksSucceeded)
		p.tunnels.forward(ctx, local, remote)
		return
	case isDenial(err):
		socksReply(local, socksNotAllowed)
	case errors.Is(err, tapestry.ErrNotFound):
		socksReply(local, socksHostUnreachable)
	default:
		socksReply(local, socksRefused)
	}
	p.fail(err)
}

// socksHandshake returns the host of a CONNECT request, and rejects other requests. It reads
// nothing beyond the request.
func socksHandshake(c io.ReadWriter) (host string, ok bool) {
	var err error
	read := func(n byte) []byte {
		b := make([]byte, n)
		if err == nil {
			_, err = io.ReadFull(c, b)
		}
		return b
	}
	if methods := read(read(1)[0]); err != nil || !slices.Contains(methods, socksNoAuthentication) {
		c.Write([]byte{socksVersion, socksNoMethod})
		return "", false
	}
	c.Write([]byte{socksVersion, socksNoAuthentication})
	request := read(4) // version, command, reserved, address type
	switch request[3] {
	case socksName:
		host = string(read(read(1)[0]))
	case socksIPv4:
		host = net.IP(read(net.IPv4len)).String()
	case socksIPv6:
		host = net.IP(read(net.IPv6len)).String()
	default:
		socksReply(c, socksUnsupportedAddress)
		return "", false
	}
	read(2) // Services have no ports.
	if request[0] != socksVersion || request[1] != socksConnect {
		socksReply(c, socksUnsupportedCommand)
		return "", false
	}
	return host, err == nil
}

func socksReply(w io.Writer, code byte) {
	w.Write([]byte{socksVersion, code, 0, socksIPv4, 0, 0, 0, 0, 0, 0})
}
