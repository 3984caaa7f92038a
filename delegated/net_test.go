package delegated_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ipfs/boxo/routing/http/client"
	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// world makes an overlay on a simulated network. Each node has a zone of its own, and the last
// node has more options. The test must run in a bubble.
func world(t *testing.T, count int, more ...tapestry.Option) []*tapestry.Node {
	t.Helper()
	network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	nodes := nodetest.Overlay(t, network.Hosts(count, tapestry.HostOptions(tapestry.DefaultMaxLinks)), func(i int) []tapestry.Option {
		opts := []tapestry.Option{tapestry.WithZone("eu/" + string(rune('a'+i)))}
		if i == count-1 {
			opts = append(opts, more...)
		}
		return opts
	})
	time.Sleep(20 * time.Second) // bubble: that of the test
	return nodes
}

// pipes is a listener for connections within the process. Unlike with sockets, a bubble's time
// goes on.
type pipes struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.done) })
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.IPAddr{} }

func (p *pipes) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case p.conns <- far:
		return near, nil
	case <-p.done:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// service is a node's HTTP service and a client of it.
type service struct {
	t *testing.T
	*http.Client
	pipes *pipes
}

const base = "http://tapestry.test"

// serve serves a node on a server of NewServer, which change may change.
func serve(t *testing.T, n *tapestry.Node, cfg delegated.Config, change ...func(*http.Server)) *service {
	t.Helper()
	handler, err := delegated.New(n, cfg)
	if err != nil {
		t.Fatal(err)
	}
	p := &pipes{conns: make(chan net.Conn), done: make(chan struct{})}
	server := delegated.NewServer(handler)
	for _, f := range change {
		f(server)
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		_ = server.Serve(p)
	}()
	transport := &http.Transport{DialContext: p.dial}
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		<-stopped
		time.Sleep(time.Second) // bubble: a server waits so long before it closes refused connections
	})
	return &service{t, &http.Client{Transport: transport}, p}
}

// boxo returns boxo's client of the service.
func (s *service) boxo(opts ...client.Option) *client.Client {
	s.t.Helper()
	c, err := client.New(base, append([]client.Option{client.WithHTTPClient(s.Client)}, opts...)...)
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

// reply is an answer with its whole body.
type reply struct {
	status int
	head   http.Header
	body   string
}

// ask sends a request with some headers, each as "Name: value".
func (s *service) ask(method, path, body string, heads ...string) reply {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), method, base+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	for _, h := range heads {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	resp, err := s.Do(r)
	if err != nil {
		s.t.Fatalf("%s %s: %v", method, path, err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		s.t.Fatalf("%s %s: %v", method, path, err)
	}
	return reply{resp.StatusCode, resp.Header, string(b)}
}

func (s *service) get(path string, heads ...string) reply {
	s.t.Helper()
	return s.ask(http.MethodGet, path, "", heads...)
}

// named returns the CID of some content.
func named(t testing.TB, content string) cid.Cid {
	t.Helper()
	m, err := multihash.Sum([]byte(content), multihash.SHA2_256, -1)
	if err != nil {
		t.Fatal(err)
	}
	return cid.NewCidV1(cid.Raw, m)
}

func peerOf(n *tapestry.Node) peer.ID { return n.Status().Peer }
