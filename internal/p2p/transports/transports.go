// Package transports selects the transports and ports of the hosts that the daemon and
// tapestry.Open create.
package transports

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/p2p/security/noise"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
	libp2pquic "github.com/libp2p/go-libp2p/p2p/transport/quic"
	libp2pwebrtc "github.com/libp2p/go-libp2p/p2p/transport/webrtc"
	"github.com/libp2p/go-libp2p/p2p/transport/websocket"
	libp2pwebtransport "github.com/libp2p/go-libp2p/p2p/transport/webtransport"

	"github.com/tapestry-dolr/tapestry/internal/p2p/bulk"
	"github.com/tapestry-dolr/tapestry/internal/p2p/stall"
)

// Option returns libp2p's transports with a clock-independent TLS certificate. libp2p's default
// certificate is valid from one hour before the host starts. If the clock is ahead at startup and
// corrected later, peers reject the certificate until the host restarts. To avoid that, QUIC uses
// the template from certificate, and TCP prefers Noise, which has no certificates. With a swarm
// key, only TCP is available. QUIC packets have a fixed size; see newQUIC.
func Option(hasSwarmKey bool) (libp2p.Option, error) {
	security := libp2p.ChainOptions(libp2p.Security(noise.ID, noise.New), libp2p.Security(libp2ptls.ID, bulk.NewTLS))
	if hasSwarmKey {
		return libp2p.ChainOptions(security, libp2p.Transport(stall.NewTCP), libp2p.Transport(websocket.New)), nil
	}
	template, err := certificate()
	if err != nil {
		return nil, err
	}
	return libp2p.ChainOptions(
		security,
		libp2p.DefaultMuxers, libp2p.Muxer(bulk.MuxerID, bulk.Muxer()), libp2p.Muxer(bulk.SingleID, bulk.Single{}),
		libp2p.Transport(stall.NewTCP),
		libp2p.Transport(newQUIC, libp2pquic.WithTLSIdentityOption(libp2ptls.WithCertTemplate(template))),
		libp2p.Transport(websocket.New),
		libp2p.Transport(libp2pwebtransport.New),
		libp2p.Transport(libp2pwebrtc.New),
	), nil
}

// certificate returns a certificate template that is valid at any time. The validity period adds no
// security, because peers authenticate the host key's signature of the certificate key. rust-libp2p
// uses the same dates.
func certificate() (*x509.Certificate, error) {
	limit := big.NewInt(1 << 62)
	serial, err := rand.Int(rand.Reader, limit)
	if err != nil {
		return nil, err
	}
	subject, err := rand.Int(rand.Reader, limit)
	if err != nil {
		return nil, err
	}
	return &x509.Certificate{
		SerialNumber: serial,
		NotBefore:    time.Date(1975, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:     time.Date(4096, 1, 1, 0, 0, 0, 0, time.UTC),
		Subject:      pkix.Name{SerialNumber: subject.String()},
	}, nil
}
