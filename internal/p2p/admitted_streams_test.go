package p2p_test

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// certifiedPair is a client and a server that are not neighbors, and have no record of each other.
type certifiedPair struct {
	t              *testing.T
	client, server *testNode
	revoked        atomic.Value // a peer.ID
	streams        map[string]network.Stream
}

func (c *certifiedPair) certificate(h host.Host, ttl time.Duration) string {
	text, err := admission.Certificate{Network: overlay, Peer: h.ID(), Until: time.Now().Add(ttl)}.Sign(p2ptest.Key(99, 0))
	if err != nil {
		c.t.Fatal(err)
	}
	return text
}

// newCertifiedPair opens a stream of each kind from the client to the server.
func newCertifiedPair(t *testing.T, clientTTL, serverTTL time.Duration) *certifiedPair {
	c, net := &certifiedPair{t: t, streams: map[string]network.Stream{}}, p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	operator, err := peer.IDFromPrivateKey(p2ptest.Key(99, 0))
	if err != nil {
		t.Fatal(err)
	}
	certified := func(h host.Host, ttl time.Duration) *testNode {
		return start(t, h, p2p.Config{Admission: &records.Admission{Certificate: c.certificate(h, ttl), Rules: admission.Rules{
			Operators: []peer.ID{operator}, Revoked: func(of admission.Certificate) bool { return c.revoked.Load() == of.Peer },
		}}})
	}
	c.client, c.server = certified(net.Host(), clientTTL), certified(net.Host(), serverTTL)
	echo := func(_ context.Context, _ idspace.ID, s network.Stream) { io.Copy(s, s) }
	c.server.Apps.Handle("echo", p2p.Handler{Stream: echo, Session: echo})
	add := func(kind, app string, open func(context.Context, peer.AddrInfo, string, idspace.ID) (network.Stream, error)) {
		s, err := open(t.Context(), *host.InfoFromHost(c.server.host), app, idspace.ID{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Reset() })
		c.streams[kind] = s
	}
	add("direct stream", "echo", c.client.StreamDialer.OpenStreamTo)
	add("session", "echo", c.client.StreamDialer.OpenSession)
	add("message stream", "/tapestry/messages", c.client.StreamDialer.OpenSession)
	return c
}

// use pings on all streams for the given time, and returns the errors of those that have ended.
func (c *certifiedPair) use(d time.Duration) map[string]error {
	ended := map[string]error{}
	for end := time.Now().Add(d); time.Now().Before(end); {
		for kind, s := range c.streams {
			ping := [13]byte{5} // a frame of package msgstream
			_, err := s.Write(ping[:])
			if err == nil {
				_, err = io.ReadFull(s, ping[:])
			}
			if err != nil {
				ended[kind] = err
			}
		}
		time.Sleep(time.Second) // bubble: virtual time of the calling test
	}
	return ended
}

func TestInboundStreamsEndWithClientsCertificate(t *testing.T) {
	for name, ttl := range map[string]time.Duration{"expired": time.Minute, "revoked": time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCertifiedPair(t, ttl, time.Hour)
				if ended := c.use(58 * time.Second); len(ended) > 0 {
					t.Fatalf("with a valid certificate: %v", ended)
				}
				if name == "revoked" {
					c.revoked.Store(c.client.host.ID())
				}
				if ended := c.use(15 * time.Second); len(ended) != len(c.streams) {
					t.Errorf("only these have ended: %v", ended)
				}
			})
		})
	}
}

func TestStreamsSurviveCertificateRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCertifiedPair(t, time.Minute, time.Minute)
		c.use(time.Second)
		for _, n := range []*testNode{c.client, c.server} {
			if err := n.Credentials.RenewCertificate(c.certificate(n.host, time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		if ended := c.use(2 * time.Minute); len(ended) > 0 {
			t.Error(ended)
		}
	})
}

func TestSetAllowEndsStreamsImmediately(t *testing.T) {
	for _, reason := range []string{"unlisted", "revoked"} {
		synctest.Test(t, func(t *testing.T) {
			c := newCertifiedPair(t, time.Hour, time.Hour)
			c.server.SetAllow(func(p peer.ID) bool { return p == c.client.host.ID() })
			if ended := c.use(15 * time.Second); len(ended) > 0 {
				t.Fatalf("of an allowed peer: %v", ended)
			}
			if reason == "revoked" {
				c.revoked.Store(c.client.host.ID())
				c.server.SetAllow(nil)
			} else {
				c.server.SetAllow(func(peer.ID) bool { return false })
			}
			if ended := c.use(time.Second); len(ended) != len(c.streams) {
				t.Errorf("%s: only these have ended: %v", reason, ended)
			}
		})
	}
}
