package transports

import (
	"crypto/x509"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// The clock of a synctest bubble starts in the year 2000, long before the certificate was
// generated.
func TestCertificateIsClockIndependent(t *testing.T) {
	template, err := certificate()
	if err != nil {
		t.Fatal(err)
	}
	identity, err := libp2ptls.NewIdentity(p2ptest.Key(1, 1), libp2ptls.WithCertTemplate(template))
	if err != nil {
		t.Fatal(err)
	}
	cfg, _ := identity.ConfigForPeer("")
	made, err := x509.ParseCertificate(cfg.Certificates[0].Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		if _, err := libp2ptls.PubKeyFromCertChain([]*x509.Certificate{made}); err != nil {
			t.Errorf("in %d: %v", time.Now().Year(), err)
		}
	})
}

func newHost(t *testing.T, listen string) host.Host {
	option, err := Option(false)
	if err != nil {
		t.Fatal(err)
	}
	h, err := libp2p.New(option, libp2p.ListenAddrStrings(listen))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close() })
	return h
}

func TestTransportsConnect(t *testing.T) {
	for _, listen := range []string{"/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1", "/ip4/127.0.0.1/tcp/0/ws"} {
		one, other := newHost(t, listen), newHost(t, listen)
		if err := one.Connect(t.Context(), peer.AddrInfo{ID: other.ID(), Addrs: other.Addrs()}); err != nil {
			t.Errorf("%s: %v", listen, err)
		}
	}
}
