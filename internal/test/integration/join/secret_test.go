package join_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

const oldSecret, newSecret = "the old secret of this test", "the new secret of this test"

// newNode returns a node that has not joined, and is closed when the test ends.
func newNode(t *testing.T, h host.Host, opts ...tapestry.Option) *tapestry.Node {
	t.Helper()
	n, err := tapestry.New(h, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

// zeros serves each object as a stream of that many zero bytes.
type zeros int64

func (zeros) Deliver(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }

func (z zeros) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	defer s.Close()
	s.Write(make([]byte, z))
}

// serveZeros publishes the node's own ID as an object of the given size.
func serveZeros(t *testing.T, n *tapestry.Node, size int64) {
	t.Helper()
	n.Handle("zeros", zeros(size))
	if err := n.PublishObject(t.Context(), n.ID(), "zeros"); err != nil {
		t.Fatal(err)
	}
}

func fetchZeros(ctx context.Context, n *tapestry.Node, server tapestry.ID) (int64, error) {
	s, _, err := n.OpenStream(ctx, server, "zeros")
	if err != nil {
		return 0, err
	}
	defer s.Close()
	return io.Copy(io.Discard, s)
}

// checkAllPairs has each node send a message to each other one, and fetch its object.
func checkAllPairs(t *testing.T, when string, nodes []*tapestry.Node) {
	t.Helper()
	for i, from := range nodes {
		for j, to := range nodes {
			if i == j {
				continue
			}
			_, sendErr := from.RouteToNode(t.Context(), to.ID(), "zeros", nil, tapestry.Exactly)
			if _, err := fetchZeros(t.Context(), from, to.ID()); err != nil || sendErr != nil {
				t.Fatalf("%s, from node %d to node %d: message: %v; stream: %v", when, i, j, sendErr, err)
			}
		}
	}
}

func TestSecretKeepsStrangersOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true})
		hosts := net.Hosts(3)
		members := nodetest.Greeters(t, hosts, tapestry.WithSecret(oldSecret))
		serveZeros(t, members[0], 10)
		seed := *host.InfoFromHost(hosts[0])
		for want, opts := range map[string][]tapestry.Option{"has no secret": nil, "different secret": {tapestry.WithSecret(newSecret)}} {
			stranger, began := newNode(t, net.Host(), opts...), time.Now()
			err := stranger.Join(t.Context(), seed)
			if !errors.Is(err, tapestry.ErrNotAdmitted) || !strings.Contains(err.Error(), want) || time.Since(began) > time.Second {
				t.Errorf("after %v: %v; want ErrNotAdmitted and %q", time.Since(began), err, want)
			}
			if s, err := stranger.OpenStreamTo(t.Context(), seed, members[0].ID(), "zeros"); err == nil {
				if n, err := io.Copy(io.Discard, s); n > 0 || err == nil {
					t.Errorf("%s: read %d bytes: %v", want, n, err)
				}
			}
			time.Sleep(time.Minute)
			if s := stranger.Status(); s.FramesIn > 0 || s.Known > 0 {
				t.Errorf("%s: the stranger has received %d frames, and knows %d nodes", want, s.FramesIn, s.Known)
			}
		}
		if s := members[0].Status(); !s.Private || s.Links != 2 || s.Known != 2 || len(s.Warnings) > 0 {
			t.Errorf("%+v", s)
		}
	})
}

// A node with a secret must not join an open overlay either.
func TestSecretRefusesOpenSeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2)
		nodetest.Greeters(t, hosts[:1])
		if err := newNode(t, hosts[1], tapestry.WithSecret(oldSecret)).Join(t.Context(), *host.InfoFromHost(hosts[0])); !errors.Is(err, tapestry.ErrNotAdmitted) {
			t.Error(err)
		}
	})
}

func TestSecretRotatesWithoutOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Overlay(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(6), func(i int) []tapestry.Option {
			return []tapestry.Option{tapestry.WithSecret(oldSecret), tapestry.WithMode([]tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient}[i/5])}
		})
		for _, n := range nodes {
			serveZeros(t, n, 10)
		}
		expelled, staying := nodes[0], nodes[1:]
		for _, step := range []struct {
			nodes   []*tapestry.Node
			secrets []string
		}{{staying, []string{newSecret, oldSecret}}, {staying, []string{newSecret}}} {
			for i, n := range step.nodes {
				if err := n.SetSecrets(step.secrets...); err != nil {
					t.Fatal(err)
				}
				checkAllPairs(t, fmt.Sprintf("after node %d has got %d secrets", i, len(step.secrets)), staying)
			}
		}
		time.Sleep(time.Minute)
		checkAllPairs(t, "a minute later", staying)
		if s := expelled.Status(); s.Links > 0 || !s.Isolated || !strings.Contains(fmt.Sprint(s.Warnings), "different secret") {
			t.Errorf("the node with the old secret: %d links, troubles %q, warnings %q", s.Links, s.Troubles, s.Warnings)
		}
	})
}

func TestRotationEndsStreamsOfRemovedNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Greeters(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(3), tapestry.WithSecret(oldSecret))
		serveZeros(t, nodes[0], 32<<20) // more than the receive window
		var streams []network.Stream
		for _, n := range nodes[1:] {
			s, _, err := n.OpenStream(t.Context(), nodes[0].ID(), "zeros")
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			streams = append(streams, s)
		}
		for _, secrets := range [][]string{{newSecret, oldSecret}, {newSecret}} {
			if err := errors.Join(nodes[0].SetSecrets(secrets...), nodes[1].SetSecrets(secrets...)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if _, err := io.Copy(io.Discard, streams[0]); err != nil {
			t.Errorf("the remaining member: %v", err)
		}
		if n, err := io.Copy(io.Discard, streams[1]); err == nil {
			t.Errorf("the removed member has received all %d bytes", n)
		}
	})
}

func TestSecretIntroducedByRollingRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := net.Hosts(4)
		nodes := nodetest.Greeters(t, hosts)
		for _, n := range nodes {
			serveZeros(t, n, 10)
		}
		for round, option := range []tapestry.Option{tapestry.WithOptionalSecret(oldSecret), tapestry.WithSecret(oldSecret)} {
			for i := range nodes {
				if err := errors.Join(nodes[i].Shutdown(t.Context()), hosts[i].Close()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
				hosts[i] = net.Again(i)
				nodes[i] = newNode(t, hosts[i], option)
				if err := nodes[i].Join(t.Context(), *host.InfoFromHost(hosts[(i+1)%len(hosts)])); err != nil {
					t.Fatal(err)
				}
				serveZeros(t, nodes[i], 10)
				checkAllPairs(t, fmt.Sprintf("round %d, node %d", round, i), nodes)
			}
		}
		if err := newNode(t, net.Host()).Join(t.Context(), *host.InfoFromHost(hosts[0])); !errors.Is(err, tapestry.ErrNotAdmitted) {
			t.Errorf("a stranger: %v", err)
		}
	})
}
