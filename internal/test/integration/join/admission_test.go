package join_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// authority is an operator that issues certificates, together with the nodes that need them.
type authority struct {
	t       *testing.T
	key     crypto.PrivKey
	id      peer.ID
	hosts   []host.Host
	nodes   []*tapestry.Node
	revoked atomic.Uint64 // serial number of the revoked certificate, or 0 for none
}

func newAuthority(t *testing.T, hosts int) *authority {
	key := p2ptest.Key(99, 0)
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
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
	if err != nil {
		a.t.Fatal(err)
	}
	return text
}

func (a *authority) admitted(certificate string) tapestry.Option {
	return tapestry.WithAdmission([]peer.ID{a.id}, certificate, func(c admission.Certificate) bool { return c.Serial == a.revoked.Load() })
}

// addNode creates a node on the next unused host.
func (a *authority) addNode(opts ...tapestry.Option) {
	a.t.Helper()
	n, err := tapestry.New(a.hosts[len(a.nodes)], opts...)
	if err != nil {
		a.t.Fatal(err)
	}
	a.t.Cleanup(func() { n.Close() })
	a.nodes = append(a.nodes, n)
}

// join joins the node with the given index through node 0, which founds the overlay.
func (a *authority) join(node int) error {
	ctx, cancel := context.WithTimeout(a.t.Context(), 20*time.Second)
	defer cancel()
	if node == 0 {
		return nodetest.JoinAndWait(ctx, a.nodes[0])
	}
	return nodetest.JoinAndWait(ctx, a.nodes[node], *host.InfoFromHost(a.hosts[0]))
}

func TestCertificateIsRequiredToJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		a := newAuthority(t, 6)
		for i := range 3 {
			a.addNode(a.admitted(a.certificate(i, year)))
			if err := a.join(i); err != nil {
				t.Fatal(err)
			}
		}
		a.addNode() // no certificate, like a node of an older version
		a.addNode(a.admitted(a.certificate(4, time.Hour)))
		a.addNode(a.admitted(a.certificate(5, year)))
		a.revoked.Store(6)
		time.Sleep(2 * time.Hour)
		for node, want := range map[int]string{3: "it refuses to speak with this node", 4: "certificate, which has run out", 5: "certificate, which an operator has revoked"} {
			if err := a.join(node); !nodetest.ErrorContains(err, want) {
				t.Errorf("node %d: %v, want %s", node, err, want)
			}
		}
		s := a.nodes[0].Status()
		if s.Links != 2 || s.Faults["no certificate"] == 0 || s.Faults["certificate has run out"] == 0 || s.Faults["certificate is revoked"] == 0 {
			t.Errorf("%d links, faults %v", s.Links, s.Faults)
		}
		if s := a.nodes[4].Status(); len(s.Troubles) < 2 || !strings.Contains(strings.Join(s.Troubles, "\n"), "certificate has run out, and others refuse it") {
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
		a.addNode()
		a.addNode(a.admitted(a.certificate(1, time.Hour)))
		if err := a.join(0); err != nil {
			t.Fatal(err)
		}
		if err := a.join(1); !nodetest.ErrorContains(err, "this node refuses it: no certificate of an operator") {
			t.Error(err)
		}
	})
}

func TestCertificateExpiryAndRevocationCloseLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 4)
		for i, ttl := range []time.Duration{1000 * time.Hour, 1000 * time.Hour, time.Hour, 1000 * time.Hour} {
			a.addNode(a.admitted(a.certificate(i, ttl)))
			if err := a.join(i); err != nil {
				t.Fatal(err)
			}
		}
		links := func(want int, when string) {
			t.Helper()
			time.Sleep(time.Minute)
			// Lost neighbors are redialed periodically. These attempts must never count as links.
			for range 600 {
				if s := a.nodes[0].Status(); s.Links != want || len(s.Neighbors) != want {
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
		if err := a.nodes[2].RenewCertificate(a.certificate(2, time.Hour)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		links(2, "one certificate was renewed")
	})
}

// A node that renews its certificate before expiry keeps its links and objects.
func TestCertificateRenewalKeepsLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 3)
		for i := range 3 {
			a.addNode(a.admitted(a.certificate(i, time.Hour)))
			if err := a.join(i); err != nil {
				t.Fatal(err)
			}
		}
		guid := tapestry.GUIDFromBytes([]byte("report"))
		a.nodes[2].Handle("files", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte("here"), nil }))
		if err := a.nodes[2].PublishObject(t.Context(), guid, "files"); err != nil {
			t.Fatal(err)
		}
		for i, n := range a.nodes {
			if err := n.RenewCertificate(a.certificate(i, 3*time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Hour)
		for i, n := range a.nodes {
			if s := n.Status(); s.Links != 2 || !s.Ready || len(s.Troubles) > 0 {
				t.Errorf("node %d: %d links, ready %t, troubles %q, faults %v", i, s.Links, s.Ready, s.Troubles, s.Faults)
			}
		}
		if d, err := a.nodes[0].RouteToObject(t.Context(), guid, "files", nil); err != nil || string(d.Reply) != "here" {
			t.Errorf("%q, %v", d.Reply, err)
		}
	})
}

// Each direct stream presents a certificate, because the server may have no link to the requester.
func TestCertificateIsRequiredForStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 2)
		for i := range 2 {
			a.addNode(a.admitted(a.certificate(i, time.Hour)))
			if err := a.join(i); err != nil {
				t.Fatal(err)
			}
		}
		guid := tapestry.GUIDFromBytes([]byte("book"))
		a.nodes[0].Handle("books", &nodetest.Echo{ID: a.nodes[0].ID()})
		if err := a.nodes[0].PublishObject(t.Context(), guid, "books"); err != nil {
			t.Fatal(err)
		}
		read := func() (string, error) {
			s, _, err := a.nodes[1].OpenStream(t.Context(), guid, "books")
			if err != nil {
				return "", err
			}
			defer s.Close()
			body, err := io.ReadAll(s)
			return string(body), err
		}
		if body, err := read(); err != nil || body != a.nodes[0].ID().Short()+" streams "+guid.Short() {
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
		a.addNode(tapestry.WithAdmission(nil, a.certificate(0, time.Hour), nil))
		a.addNode(a.admitted(a.certificate(1, time.Hour)))
		a.addNode() // no certificate, like a node of an older version
		guid := tapestry.GUIDFromBytes([]byte("book"))
		for i, n := range a.nodes {
			if err := a.join(i); err != nil {
				t.Fatalf("node %d: %v", i, err)
			}
			n.Handle("books", &nodetest.Echo{ID: n.ID()})
			if i == 0 {
				continue
			}
			if err := n.PublishObject(t.Context(), guid, "books"); err != nil {
				t.Fatal(err)
			}
			s, _, err := a.nodes[0].OpenStream(t.Context(), guid, "books")
			if err != nil {
				t.Fatal(err)
			}
			if body, err := io.ReadAll(s); err != nil || len(body) == 0 {
				t.Errorf("a stream to node %d: %q, %v", i, body, err)
			}
			if err := n.UnpublishObject(t.Context(), guid, "books"); err != nil {
				t.Fatal(err)
			}
		}
	})
}
