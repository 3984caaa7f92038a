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

// office is an operator and the nodes that need its certificates.
type office struct {
	t       *testing.T
	key     crypto.PrivKey
	id      peer.ID
	hosts   []host.Host
	nodes   []*tapestry.Node
	revoked atomic.Uint64 // a serial number; the nodes' numbers begin with 1
}

func newOffice(t *testing.T, hosts int) *office {
	key := p2ptest.Key(99, 0)
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	return &office{t: t, key: key, id: id, hosts: net.Hosts(hosts, tapestry.HostOptions(tapestry.DefaultMaxLinks))}
}

// certificate signs a certificate for the next node, or for a node that there is.
func (o *office) certificate(node int, life time.Duration) string {
	o.t.Helper()
	text, err := admission.Certificate{
		Network: tapestry.DefaultNetwork, Peer: o.hosts[node].ID(), Until: time.Now().Add(life), Serial: uint64(node + 1),
	}.Sign(o.key)
	if err != nil {
		o.t.Fatal(err)
	}
	return text
}

func (o *office) admitted(certificate string) tapestry.Option {
	return tapestry.WithAdmission([]peer.ID{o.id}, certificate, func(c admission.Certificate) bool { return c.Serial == o.revoked.Load() })
}

// open starts the next node.
func (o *office) open(opts ...tapestry.Option) {
	o.t.Helper()
	n, err := tapestry.New(o.hosts[len(o.nodes)], opts...)
	if err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(func() { n.Close() })
	o.nodes = append(o.nodes, n)
}

// join lets a node join by the first one.
func (o *office) join(node int) error {
	ctx, cancel := context.WithTimeout(o.t.Context(), 20*time.Second)
	defer cancel()
	if node == 0 {
		return nodetest.JoinAndWait(ctx, o.nodes[0])
	}
	return nodetest.JoinAndWait(ctx, o.nodes[node], *host.InfoFromHost(o.hosts[0]))
}

func TestOnlyNodesWithACertificateJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		o := newOffice(t, 6)
		for i := range 3 {
			o.open(o.admitted(o.certificate(i, year)))
			if err := o.join(i); err != nil {
				t.Fatal(err)
			}
		}
		o.open() // as an older node
		o.open(o.admitted(o.certificate(4, time.Hour)))
		o.open(o.admitted(o.certificate(5, year)))
		o.revoked.Store(6)
		time.Sleep(2 * time.Hour) // bubble: that of the test
		for node, words := range map[int]string{3: "it refuses to speak with this node", 4: "certificate, which has run out", 5: "certificate, which an operator has revoked"} {
			if err := o.join(node); !nodetest.ErrorContains(err, words) {
				t.Errorf("node %d: %v, want %s", node, err, words)
			}
		}
		s := o.nodes[0].Status()
		if s.Links != 2 || s.Faults["no certificate"] == 0 || s.Faults["certificate has run out"] == 0 || s.Faults["certificate is revoked"] == 0 {
			t.Errorf("%d links, faults %v", s.Links, s.Faults)
		}
		if s := o.nodes[4].Status(); len(s.Troubles) < 2 || !strings.Contains(strings.Join(s.Troubles, "\n"), "certificate has run out, and others refuse it") {
			t.Errorf("troubles %q", s.Troubles)
		}
	})
}

// A node that wants certificates does not join by one that has none, and says why.
func TestASeedWithoutACertificateIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t, 2)
		o.open()
		o.open(o.admitted(o.certificate(1, time.Hour)))
		if err := errors.Join(o.join(0)); err != nil {
			t.Fatal(err)
		}
		if err := o.join(1); !nodetest.ErrorContains(err, "this node refuses it: no certificate of an operator") {
			t.Error(err)
		}
	})
}

func TestLinksEndWithTheCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t, 4)
		for i, life := range []time.Duration{1000 * time.Hour, 1000 * time.Hour, time.Hour, 1000 * time.Hour} {
			o.open(o.admitted(o.certificate(i, life)))
			if err := o.join(i); err != nil {
				t.Fatal(err)
			}
		}
		links := func(want int, when string) {
			t.Helper()
			time.Sleep(time.Minute) // bubble: that of the test
			// Nodes that were lost are tried again now and then. They do not count meanwhile.
			for range 600 {
				if s := o.nodes[0].Status(); s.Links != want || len(s.Neighbors) != want {
					t.Fatalf("%s: %d links, want %d; neighbors %v, faults %v", when, s.Links, want, s.Neighbors, s.Faults)
				}
				time.Sleep(200 * time.Millisecond) // bubble: that of the test
			}
		}
		links(3, "all are admitted")
		time.Sleep(time.Hour) // bubble: that of the test
		links(2, "one certificate has run out")
		o.revoked.Store(4)
		links(1, "another is revoked")
		if err := o.nodes[2].RenewCertificate(o.certificate(2, time.Hour)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute) // bubble: that of the test
		links(2, "one certificate was renewed")
	})
}

// A certificate that is renewed in time costs the node neither its links nor its objects.
func TestACertificateIsRenewedInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t, 3)
		for i := range 3 {
			o.open(o.admitted(o.certificate(i, time.Hour)))
			if err := o.join(i); err != nil {
				t.Fatal(err)
			}
		}
		guid := tapestry.GUIDFromBytes([]byte("report"))
		o.nodes[2].Handle("files", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte("here"), nil }))
		if err := o.nodes[2].PublishObject(t.Context(), guid, "files"); err != nil {
			t.Fatal(err)
		}
		for i, n := range o.nodes {
			if err := n.RenewCertificate(o.certificate(i, 3*time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Hour) // bubble: that of the test
		for i, n := range o.nodes {
			if s := n.Status(); s.Links != 2 || !s.Ready || len(s.Troubles) > 0 {
				t.Errorf("node %d: %d links, ready %t, troubles %q, faults %v", i, s.Links, s.Ready, s.Troubles, s.Faults)
			}
		}
		if d, err := o.nodes[0].RouteToObject(t.Context(), guid, "files", nil); err != nil || string(d.Reply) != "here" {
			t.Errorf("%q, %v", d.Reply, err)
		}
	})
}

// Streams carry certificates of their own, because a server may not know who asks.
func TestStreamsNeedACertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t, 2)
		for i := range 2 {
			o.open(o.admitted(o.certificate(i, time.Hour)))
			if err := o.join(i); err != nil {
				t.Fatal(err)
			}
		}
		guid := tapestry.GUIDFromBytes([]byte("book"))
		o.nodes[0].Handle("books", &nodetest.Echo{ID: o.nodes[0].ID()})
		if err := o.nodes[0].PublishObject(t.Context(), guid, "books"); err != nil {
			t.Fatal(err)
		}
		read := func() (string, error) {
			s, _, err := o.nodes[1].OpenStream(t.Context(), guid, "books")
			if err != nil {
				return "", err
			}
			defer s.Close()
			body, err := io.ReadAll(s)
			return string(body), err
		}
		if body, err := read(); err != nil || body != o.nodes[0].ID().Short()+" streams "+guid.Short() {
			t.Errorf("%q, %v", body, err)
		}
		o.revoked.Store(2)
		if body, err := read(); err == nil {
			t.Errorf("a revoked node gets %q", body)
		}
	})
}

func TestANodeNeedsACertificateOfItsOwn(t *testing.T) {
	hosts := p2ptest.Loopback(t, 1, 2)
	o := &office{t: t, key: p2ptest.Key(99, 0), hosts: hosts}
	o.id, _ = peer.IDFromPrivateKey(o.key)
	for name, x := range map[string]struct {
		certificate string
		want        error
	}{
		"none":            {"", admission.ErrMissing},
		"run out":         {o.certificate(0, -time.Hour), admission.ErrExpired},
		"of another node": {o.certificate(1, time.Hour), admission.ErrForeign},
	} {
		if _, err := tapestry.New(hosts[0], o.admitted(x.certificate)); !errors.Is(err, x.want) || !nodetest.ErrorContains(err, hosts[0].ID().String()) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Nodes that only show certificates speak with those that want some, and with those that have none.
func TestCertificatesCanBeIntroduced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t, 3)
		o.open(tapestry.WithAdmission(nil, o.certificate(0, time.Hour), nil))
		o.open(o.admitted(o.certificate(1, time.Hour)))
		o.open() // as an older node
		guid := tapestry.GUIDFromBytes([]byte("book"))
		for i, n := range o.nodes {
			if err := o.join(i); err != nil {
				t.Fatalf("node %d: %v", i, err)
			}
			n.Handle("books", &nodetest.Echo{ID: n.ID()})
			if i == 0 {
				continue
			}
			if err := n.PublishObject(t.Context(), guid, "books"); err != nil {
				t.Fatal(err)
			}
			s, _, err := o.nodes[0].OpenStream(t.Context(), guid, "books")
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
