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

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/recordtest"
)

// newOverlay starts an overlay of count nodes on a simulated network. Each node has its own zone,
// and the options in more apply only to the last node. It must be called in a synctest bubble.
func newOverlay(t *testing.T, count int, more ...tapestry.Option) []*tapestry.Node {
	t.Helper()
	network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	nodes := nodetest.Overlay(t, network.Hosts(count, tapestry.HostOptions(tapestry.DefaultMaxLinks)), func(i int) []tapestry.Option {
		opts := []tapestry.Option{tapestry.WithZone("eu/" + string(rune('a'+i)))}
		if i == count-1 {
			opts = append(opts, more...)
		}
		return opts
	})
	time.Sleep(20 * time.Second) // bubble: the caller's; lets the overlay stabilize
	return nodes
}

// pipeListener is an in-memory net.Listener. A goroutine blocked on a real socket would keep the
// virtual clock of a synctest bubble from advancing.
type pipeListener struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (p *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}

func (p *pipeListener) Close() error {
	p.once.Do(func() { close(p.done) })
	return nil
}

func (p *pipeListener) Addr() net.Addr { return &net.IPAddr{} }

func (p *pipeListener) dial(ctx context.Context, _, _ string) (net.Conn, error) {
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

// service is an HTTP client connected to the service of one node.
type service struct {
	t *testing.T
	*http.Client
	listener *pipeListener
}

const base = "http://tapestry.test"

// serve starts the HTTP service of n. The functions in change may modify the server before it
// starts.
func serve(t *testing.T, n *tapestry.Node, cfg delegated.Config, change ...func(*http.Server)) *service {
	t.Helper()
	handler, err := delegated.New(n, cfg)
	if err != nil {
		t.Fatal(err)
	}
	p := &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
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
		time.Sleep(time.Second) // bubble: net/http lingers before closing a rejected connection
	})
	return &service{t, &http.Client{Transport: recordtest.Transport(transport)}, p}
}

// reply is an HTTP response whose body has been read.
type reply struct {
	status int
	header http.Header
	body   string
}

// request sends a request and reads the response. Each header has the form "Name: value".
func (s *service) request(method, path, body string, headers ...string) reply {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), method, base+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	for _, h := range headers {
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

func (s *service) get(path string, headers ...string) reply {
	s.t.Helper()
	return s.request(http.MethodGet, path, "", headers...)
}

// cidOf returns the CID of content.
func cidOf(t testing.TB, content string) cid.Cid {
	t.Helper()
	m, err := multihash.Sum([]byte(content), multihash.SHA2_256, -1)
	if err != nil {
		t.Fatal(err)
	}
	return cid.NewCidV1(cid.Raw, m)
}

func peerOf(n *tapestry.Node) peer.ID { return n.Status().Peer }
