package members_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// authority is an operator that issues certificates for a set of hosts.
type authority struct {
	t       *testing.T
	key     crypto.PrivKey
	id      peer.ID
	hosts   []host.Host
	revoked atomic.Uint64 // serial number of the revoked certificate, or 0 for none
}

func newAuthority(t *testing.T, hosts int) *authority {
	key := p2ptest.Key(99, 0)
	id, err := peer.IDFromPrivateKey(key)
	check(t, err)
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	return &authority{t: t, key: key, id: id, hosts: net.Hosts(hosts, tapestry.HostOptions(tapestry.DefaultMaxLinks))}
}

// certificate signs a certificate for the host with the given index. Its serial number is the index
// plus one.
func (a *authority) certificate(node int, ttl time.Duration) string {
	a.t.Helper()
	text, err := admission.Certificate{
		Network: tapestry.DefaultNetwork, Peer: a.hosts[node].ID(), Until: time.Now().Add(ttl), Serial: uint64(node + 1),
	}.Sign(a.key)
	check(a.t, err)
	return text
}

func (a *authority) admitted(certificate string) tapestry.Option {
	return tapestry.WithAdmission([]peer.ID{a.id}, certificate, func(c admission.Certificate) bool { return c.Serial == a.revoked.Load() })
}

// overlay starts an overlay on the first hosts, whose certificates have the given lifetimes.
func (a *authority) overlay(ttls ...time.Duration) (nodes []*tapestry.Node) {
	a.t.Helper()
	for i, ttl := range ttls {
		nodes = append(nodes, nodetest.New(a.t, a.hosts[i], a.admitted(a.certificate(i, ttl))))
		check(a.t, join(a.t, nodes[i], a.hosts[:min(i, 1)]...))
	}
	return nodes
}

func TestCertificateIsRequiredToJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		a := newAuthority(t, 6)
		nodes := append(a.overlay(year, year, year),
			nodetest.New(t, a.hosts[3]), // no certificate
			nodetest.New(t, a.hosts[4], a.admitted(a.certificate(4, time.Hour))),
			nodetest.New(t, a.hosts[5], a.admitted(a.certificate(5, year))))
		a.revoked.Store(6)
		time.Sleep(2 * time.Hour)
		for node, want := range map[int]string{3: "it refuses to speak with this node", 4: "certificate, which has run out", 5: "certificate, which an operator has revoked"} {
			if err := join(t, nodes[node], a.hosts[0]); !nodetest.ErrorContains(err, want) {
				t.Errorf("node %d: %v, want %s", node, err, want)
			}
		}
		s := nodes[0].Status()
		if s.Links != 2 || s.Faults["no certificate"] == 0 || s.Faults["certificate has run out"] == 0 || s.Faults["certificate is revoked"] == 0 {
			t.Errorf("%d links, faults %v", s.Links, s.Faults)
		}
		if s := nodes[4].Status(); len(s.Troubles) < 2 || !strings.Contains(strings.Join(s.Troubles, "\n"), "certificate has run out, and others refuse it") {
			t.Errorf("troubles %q", s.Troubles)
		}
	})
}

// A node that requires certificates refuses to join through a seed without one, and reports the
// reason.
func TestCertificateIsRequiredOfSeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 2)
		check(t, join(t, nodetest.New(t, a.hosts[0])))
		n := nodetest.New(t, a.hosts[1], a.admitted(a.certificate(1, time.Hour)))
		if err := join(t, n, a.hosts[0]); !nodetest.ErrorContains(err, "this node refuses it: no certificate of an operator") {
			t.Error(err)
		}
	})
}

func TestCertificateExpiryAndRevocationCloseLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 4)
		nodes := a.overlay(1000*time.Hour, 1000*time.Hour, time.Hour, 1000*time.Hour)
		links := func(want int, when string) {
			t.Helper()
			time.Sleep(time.Minute)
			// Lost neighbors are redialed periodically. These attempts must never count as links.
			for range 600 {
				if s := nodes[0].Status(); s.Links != want || len(s.Neighbors) != want {
					t.Fatalf("%s: %d links, want %d; neighbors %v, faults %v", when, s.Links, want, s.Neighbors, s.Faults)
				}
				time.Sleep(200 * time.Millisecond)
			}
		}
		links(3, "all are admitted")
		time.Sleep(time.Hour)
		links(2, "one certificate has expired")
		a.revoked.Store(4)
		links(1, "another is revoked")
		check(t, nodes[2].RenewCertificate(a.certificate(2, time.Hour)))
		time.Sleep(2 * time.Minute)
		links(2, "one certificate was renewed")
	})
}

// A node that renews its certificate before expiry keeps its links and objects.
func TestCertificateRenewalKeepsLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 3)
		nodes := a.overlay(time.Hour, time.Hour, time.Hour)
		guid := tapestry.GUIDFromBytes([]byte("report"))
		nodes[2].Handle("files", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte("here"), nil }))
		check(t, nodes[2].PublishObject(t.Context(), guid, "files"))
		for i, n := range nodes {
			check(t, n.RenewCertificate(a.certificate(i, 3*time.Hour)))
		}
		time.Sleep(2 * time.Hour)
		for i, n := range nodes {
			if s := n.Status(); s.Links != 2 || !s.Ready || len(s.Troubles) > 0 {
				t.Errorf("node %d: %d links, ready %t, troubles %q, faults %v", i, s.Links, s.Ready, s.Troubles, s.Faults)
			}
		}
		if d, err := nodes[0].RouteToObject(t.Context(), guid, "files", nil); err != nil || string(d.Reply) != "here" {
			t.Errorf("%q, %v", d.Reply, err)
		}
	})
}

// Each direct stream presents a certificate, because the server may have no link to the requester.
func TestCertificateIsRequiredForStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 2)
		nodes := a.overlay(time.Hour, time.Hour)
		guid := tapestry.GUIDFromBytes([]byte("book"))
		nodes[0].Handle("books", &nodetest.Echo{ID: nodes[0].ID()})
		check(t, nodes[0].PublishObject(t.Context(), guid, "books"))
		read := func() (string, error) {
			s, _, err := nodes[1].OpenStream(t.Context(), guid, "books")
			if err != nil {
				return "", err
			}
			defer s.Close()
			body, err := io.ReadAll(s)
			return string(body), err
		}
		if body, err := read(); err != nil || body != nodes[0].ID().Short()+" streams "+guid.Short() {
			t.Errorf("%q, %v", body, err)
		}
		a.revoked.Store(2)
		if body, err := read(); err == nil {
			t.Errorf("a revoked node gets %q", body)
		}
	})
}

func TestCertificateIsValidatedByNew(t *testing.T) {
	t.Parallel()
	hosts := p2ptest.Loopback(t, 1, 2)
	a := &authority{t: t, key: p2ptest.Key(99, 0), hosts: hosts}
	a.id, _ = peer.IDFromPrivateKey(a.key)
	for name, x := range map[string]struct {
		certificate string
		want        error
	}{
		"none":            {"", admission.ErrMissing},
		"expired":         {a.certificate(0, -time.Hour), admission.ErrExpired},
		"of another node": {a.certificate(1, time.Hour), admission.ErrForeign},
	} {
		if _, err := tapestry.New(hosts[0], a.admitted(x.certificate)); !errors.Is(err, x.want) || !nodetest.ErrorContains(err, hosts[0].ID().String()) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Nodes that present certificates without requiring them interoperate both with nodes that require
// certificates and with nodes that have none. This allows a gradual rollout.
func TestCertificateGradualRollout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 3)
		nodes := []*tapestry.Node{
			nodetest.New(t, a.hosts[0], tapestry.WithAdmission(nil, a.certificate(0, time.Hour), nil)),
			nodetest.New(t, a.hosts[1], a.admitted(a.certificate(1, time.Hour))),
			nodetest.New(t, a.hosts[2]), // no certificate
		}
		guid := tapestry.GUIDFromBytes([]byte("book"))
		for i, n := range nodes {
			if err := join(t, n, a.hosts[:min(i, 1)]...); err != nil {
				t.Fatalf("node %d: %v", i, err)
			}
			n.Handle("books", &nodetest.Echo{ID: n.ID()})
			if i == 0 {
				continue
			}
			check(t, n.PublishObject(t.Context(), guid, "books"))
			s, _, err := nodes[0].OpenStream(t.Context(), guid, "books")
			check(t, err)
			if body, err := io.ReadAll(s); err != nil || len(body) == 0 {
				t.Errorf("a stream to node %d: %q, %v", i, body, err)
			}
			check(t, n.UnpublishObject(t.Context(), guid, "books"))
		}
	})
}

// A private overlay admits only the peers that WithAllow accepts, and does not dial other peers. A
// peer that is allowed later can then join.
func TestPrivateOverlayAdmitsOnlyAllowedPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := network.Hosts(4, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		outsider := hosts[3].ID()
		var welcome atomic.Bool
		allowed := tapestry.WithAllow(func(p peer.ID) bool { return p != outsider || welcome.Load() })
		var nodes []*tapestry.Node
		for i, h := range hosts[:3] {
			nodes = append(nodes, nodetest.New(t, h, allowed))
			check(t, join(t, nodes[i], hosts[:min(i, 1)]...))
		}
		stranger := nodetest.New(t, hosts[3]) // It allows all peers.
		if err := join(t, stranger, hosts[0]); err == nil {
			t.Error("a disallowed peer joined")
		}
		if s := nodes[0].Status(); s.Faults["peer is not allowed"] == 0 || s.Links != 2 {
			t.Errorf("faults %v, %d links", s.Faults, s.Links)
		}
		dials := nodes[1].Status().Dials
		if _, err := nodes[1].Routing().FindPeer(t.Context(), outsider); err == nil {
			t.Error("FindPeer found a disallowed peer")
		}
		if now := nodes[1].Status().Dials; now != dials {
			t.Errorf("%d connections were dialed", now-dials)
		}
		welcome.Store(true)
		time.Sleep(time.Minute)
		if err := join(t, stranger, hosts[0]); err != nil {
			t.Errorf("join after the peer was allowed: %v", err)
		}
		time.Sleep(time.Minute)
		welcome.Store(false)
		time.Sleep(time.Minute)
		if links := nodes[0].Status().Links; links != 3 {
			t.Errorf("%d links, want the existing ones to stay open", links)
		}
	})
}

func TestPrivateOverlayRejectsNilFilter(t *testing.T) {
	t.Parallel()
	if _, err := tapestry.New(p2ptest.Loopback(t, 1, 1)[0], tapestry.WithAllow(nil)); !errors.Is(err, tapestry.ErrOption) {
		t.Errorf("error %v", err)
	}
}
