package members_test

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
	check(t, n.PublishObject(t.Context(), n.ID(), "zeros"))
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
			stranger := nodetest.New(t, net.Host(), opts...)
			began := time.Now()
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
		if err := nodetest.New(t, hosts[1], tapestry.WithSecret(oldSecret)).Join(t.Context(), *host.InfoFromHost(hosts[0])); !errors.Is(err, tapestry.ErrNotAdmitted) {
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
				check(t, n.SetSecrets(step.secrets...))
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
			check(t, err)
			defer s.Close()
			streams = append(streams, s)
		}
		for _, secrets := range [][]string{{newSecret, oldSecret}, {newSecret}} {
			check(t, errors.Join(nodes[0].SetSecrets(secrets...), nodes[1].SetSecrets(secrets...)))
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
				check(t, errors.Join(nodes[i].Shutdown(t.Context()), hosts[i].Close()))
				time.Sleep(time.Second)
				hosts[i] = net.Again(i)
				nodes[i] = nodetest.New(t, hosts[i], option)
				check(t, nodes[i].Join(t.Context(), *host.InfoFromHost(hosts[(i+1)%len(hosts)])))
				serveZeros(t, nodes[i], 10)
				checkAllPairs(t, fmt.Sprintf("round %d, node %d", round, i), nodes)
			}
		}
		if err := nodetest.New(t, net.Host()).Join(t.Context(), *host.InfoFromHost(hosts[0])); !errors.Is(err, tapestry.ErrNotAdmitted) {
			t.Errorf("a stranger: %v", err)
		}
	})
}
