package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"
)

// id returns the peer ID of testPeer(i) as a string.
func id(t *testing.T, i int) string {
	t.Helper()
	return testPeer(i).ID.String()
}

// zone is a fake DNS zone of TXT records that counts its queries.
type zone struct {
	txt map[string][]string

	mu      sync.Mutex
	queries int
}

func (z *zone) LookupIPAddr(context.Context, string) ([]net.IPAddr, error) {
	return nil, errors.New("unexpected IP lookup")
}

func (z *zone) LookupTXT(_ context.Context, name string) ([]string, error) {
	z.mu.Lock()
	z.queries++
	z.mu.Unlock()
	if txt, ok := z.txt[name]; ok {
		return txt, nil
	}
	return nil, fmt.Errorf("lookup %s: no such host", name)
}

func (z *zone) resolver(t *testing.T) *madns.Resolver {
	t.Helper()
	r, err := madns.NewResolver(madns.WithDefaultResolver(z))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func resolve(t *testing.T, z *zone, texts ...string) (string, error) {
	t.Helper()
	var addrs []multiaddr.Multiaddr
	for _, text := range texts {
		addrs = append(addrs, multiaddr.StringCast(text))
	}
	infos, err := Resolve(t.Context(), z.resolver(t), addrs)
	var lines []string
	for _, info := range infos {
		for _, a := range info.Addrs {
			lines = append(lines, fmt.Sprintf("%v/p2p/%v", a, info.ID))
		}
	}
	return strings.Join(lines, " "), err
}

func TestResolveNestedNames(t *testing.T) {
	one, two := "/ip4/192.0.2.1/tcp/1/p2p/"+id(t, 1), "/dns4/two.example/tcp/2/p2p/"+id(t, 2)
	z := &zone{txt: map[string][]string{
		"_dnsaddr.boot.example": {"dnsaddr=/dnsaddr/a.example", "dnsaddr=/dnsaddr/b.example", "v=spf1 -all"},
		"_dnsaddr.a.example":    {"dnsaddr=" + one},
		"_dnsaddr.b.example":    {"dnsaddr=" + two, "dnsaddr=/dnsaddr/gone.example"},
	}}
	got, err := resolve(t, z, "/dnsaddr/boot.example")
	if err != nil || got != one+" "+two {
		t.Errorf("got %s, %v", got, err)
	}
	if got, err := resolve(t, z, "/dnsaddr/a.example/p2p/"+id(t, 1)); err != nil || got != one {
		t.Errorf("with the peer's ID: %s, %v", got, err)
	}
	if got, err := resolve(t, z, "/dnsaddr/a.example/p2p/"+id(t, 2)); err == nil || got != "" {
		t.Errorf("with another peer's ID: %s, %v", got, err)
	}
}

func TestResolveReturnsPartialResults(t *testing.T) {
	one := "/ip4/192.0.2.1/tcp/1/p2p/" + id(t, 1)
	z := &zone{txt: map[string][]string{"_dnsaddr.empty.example": {"hello"}, "_dnsaddr.bare.example": {"dnsaddr=/ip4/192.0.2.1/tcp/1"}}}
	got, err := resolve(t, z, "/dnsaddr/gone.example", one, "/dnsaddr/empty.example", "/dnsaddr/bare.example")
	if got != one || err == nil {
		t.Fatalf("got %s, %v", got, err)
	}
	for _, want := range []string{
		"seed /dnsaddr/gone.example: TXT records of _dnsaddr.gone.example", "no such host",
		"no TXT record of _dnsaddr.empty.example", "/ip4/192.0.2.1/tcp/1: want a multiaddr that ends in /p2p/ID",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not contain %q", err, want)
		}
	}
}

func TestResolveBoundsCyclicRecords(t *testing.T) {
	z := &zone{txt: map[string][]string{"_dnsaddr.a.example": {"dnsaddr=/dnsaddr/b.example"}, "_dnsaddr.b.example": {"dnsaddr=/dnsaddr/a.example"}}}
	_, err := resolve(t, z, "/dnsaddr/a.example")
	if err == nil || !strings.Contains(err.Error(), "more than 4 names") || z.queries != 4 {
		t.Errorf("%d DNS queries, error %v", z.queries, err)
	}
	// The number of lookups stays bounded even if each name refers to fifty others.
	wide := &zone{txt: map[string][]string{}}
	var txt []string
	for i := range 50 {
		txt = append(txt, fmt.Sprintf("dnsaddr=/dnsaddr/n%d.example", i))
	}
	for i := range 50 {
		wide.txt[fmt.Sprintf("_dnsaddr.n%d.example", i)] = txt
	}
	if _, err := resolve(t, wide, "/dnsaddr/n0.example"); err == nil || wide.queries > 256 {
		t.Errorf("%d DNS queries, error %v", wide.queries, err)
	}
}

// hangingZone is a zone in which the lookup of one name never completes.
type hangingZone struct{ zone }

func (h *hangingZone) LookupTXT(ctx context.Context, name string) ([]string, error) {
	if name == "_dnsaddr.silent.example" {
		<-ctx.Done()
		return nil, &net.DNSError{Err: "i/o timeout", Name: name, IsTimeout: true}
	}
	return h.zone.LookupTXT(ctx, name)
}

func TestEachDoesNotWaitForHangingLookup(t *testing.T) {
	one := "/ip4/192.0.2.1/tcp/1/p2p/" + id(t, 1)
	two := "/ip4/192.0.2.2/tcp/1/p2p/" + id(t, 2)
	dns := &hangingZone{zone{txt: map[string][]string{"_dnsaddr.good.example": {"dnsaddr=/dnsaddr/silent.example", "dnsaddr=" + one}}}}
	r, err := madns.NewResolver(madns.WithDefaultResolver(dns))
	if err != nil {
		t.Fatal(err)
	}
	addrs := []multiaddr.Multiaddr{
		multiaddr.StringCast("/dnsaddr/silent.example"), multiaddr.StringCast("/dnsaddr/good.example"), multiaddr.StringCast(two),
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	found := 0
	err = each(ctx, r, addrs, func(infos []peer.AddrInfo) {
		found += len(infos)
		if found == 2 {
			cancel() // Both seeds arrived while the hanging lookup was still pending.
		}
	})
	if found != 2 || !errors.Is(err, ErrDNSFailed) {
		t.Errorf("found %d, %v", found, err)
	}
}

func TestEachDistinguishesNotFoundFromFailure(t *testing.T) {
	z := &zone{}
	missing := &net.DNSError{Err: "no such host", IsNotFound: true}
	for _, c := range []struct {
		err    error
		silent bool
	}{{missing, false}, {fmt.Errorf("lookup: %w", missing), false}, {&net.DNSError{Err: "server misbehaving", IsTemporary: true}, true}, {context.DeadlineExceeded, true}} {
		err := each(t.Context(), failingResolver{z, c.err}, []multiaddr.Multiaddr{multiaddr.StringCast("/dnsaddr/a.example")}, func([]peer.AddrInfo) {})
		if err == nil || errors.Is(err, ErrDNSFailed) != c.silent {
			t.Errorf("%v: %v", c.err, err)
		}
	}
}

// failingResolver is a Resolver that always returns err.
type failingResolver struct {
	*zone
	err error
}

func (f failingResolver) Resolve(context.Context, multiaddr.Multiaddr) ([]multiaddr.Multiaddr, error) {
	return nil, f.err
}

// testPeer returns a fixed peer for each i.
func testPeer(i int) peer.AddrInfo {
	key, _, err := crypto.GenerateEd25519Key(bytes.NewReader(bytes.Repeat([]byte{byte(i)}, 32)))
	if err != nil {
		panic(err)
	}
	p, err := peer.IDFromPrivateKey(key)
	if err != nil {
		panic(err)
	}
	return peer.AddrInfo{ID: p}
}
