package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

var service = tapestry.GUIDFromBytes([]byte("service"))

// slowServer answers messages and streams after a delay.
type slowServer time.Duration

func (d slowServer) Deliver(ctx context.Context, _ tapestry.Message) ([]byte, error) {
	job.Sleep(ctx, time.Duration(d)) // bubble: the calling test's
	return nil, ctx.Err()
}

func (d slowServer) Stream(ctx context.Context, _ tapestry.GUID, s network.Stream) {
	defer s.Close()
	if job.Sleep(ctx, time.Duration(d)) { // bubble: the calling test's
		s.Write([]byte("done"))
	}
}

func readStream(ctx context.Context, m *nodetest.Member) error {
	s, _, err := m.OpenStream(ctx, service, app)
	if err != nil {
		return err
	}
	defer s.Reset()
	_, err = io.ReadFull(s, make([]byte, len("done")))
	return err
}

func TestRollingRestartFailsNoRequest(t *testing.T) {
	withCluster(t, 6, func(t *testing.T, c *nodetest.Cluster) {
		client, servers := c.Live[0], c.Live[1:]
		c.Each(func(m *nodetest.Member) { m.Handle(app, slowServer(100*time.Millisecond)) })
		for _, m := range servers[:3] {
			check(t, m.PublishObject(t.Context(), service, app))
		}
		r := openRegister(t, client, servers[:3]...)
		var keys atomic.Int64
		requests := map[string]func(context.Context) error{
			"message": func(ctx context.Context) error { return nodetest.ErrorOf(client.RouteToObject(ctx, service, app, nil)) },
			"query": func(ctx context.Context) error {
				return nodetest.ErrorOf(client.Query(ctx, tapestry.GUIDFromBytes(fmt.Append(nil, keys.Add(1))), app, nil))
			},
			"stream":  func(ctx context.Context) error { return readStream(ctx, client) },
			"counter": func(ctx context.Context) error { return nodetest.ErrorOf(client.Counter("counter").Add(ctx, 1)) },
			"register": func(ctx context.Context) error {
				_, _, err := r.Update(ctx, func([]byte) ([]byte, error) { return nil, nil })
				return err
			},
		}
		running, stop := context.WithCancel(t.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer stop()
		for name, request := range requests {
			for range 2 {
				load.Go(func() {
					for job.Sleep(running, 30*time.Millisecond) { // bubble: the calling test's
						if err := request(within(t, 10*time.Second)); err != nil {
							t.Errorf("%s: %v", name, err)
						}
					}
				})
			}
		}
		for _, m := range servers {
			sleep(time.Second)
			c.Shutdown(m)
			c.Restart(m, m.Disk)
		}
	})
}

// Each node has sent pointers to nodes that have left since, and does not wait for those.
func TestShutdownIsQuickInRollingReplacement(t *testing.T) {
	withCluster(t, 7, func(t *testing.T, c *nodetest.Cluster) {
		for _, m := range c.Live {
			for _, g := range nodetest.GUIDs(5) {
				check(t, m.PublishObject(t.Context(), g, app))
			}
		}
		for _, m := range c.Live {
			c.Add()
			began := time.Now()
			c.Shutdown(m)
			if took := time.Since(began); took > 2*time.Second { // Waiting for a node that has left takes 4 s or more.
				t.Errorf("node %d took %v", m.Index, took)
			}
		}
	})
}

func TestShutdownWaitsForStreamsUntilDeadline(t *testing.T) {
	for timeout, wantErr := range map[time.Duration]error{time.Minute: nil, 9 * time.Second: context.DeadlineExceeded} {
		t.Run(timeout.String(), func(t *testing.T) {
			withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
				server := c.Live[1]
				read := make(chan error)
				server.Handle(app, slowServer(30*time.Second))
				check(t, server.PublishObject(t.Context(), service, app))
				go func() { read <- readStream(t.Context(), c.Live[0]) }()
				sleep(time.Second)
				ctx := within(t, timeout)
				if err := server.Shutdown(ctx); !errors.Is(err, wantErr) || ctx.Err() != nil || server.State() != tapestry.StateClosed {
					t.Errorf("Shutdown: %v; context: %v; state %v", err, ctx.Err(), server.State())
				}
				if err := <-read; (err == nil) != (wantErr == nil) {
					t.Errorf("the stream ended with %v", err)
				}
			})
		})
	}
}

// Each node is killed as soon as it has joined, and restarts without seeds.
func TestNodeKilledAfterJoinFindsOverlayAgain(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		check(t, c.Live[0].PublishObject(t.Context(), service, app))
		for range 3 {
			m := c.Add()
			c.Kill(m)
			m = c.RestartWithoutSeeds(m, m.Disk)
			if servers, err := nodetest.Replicas(t, m.Node, service); err != nil || len(servers) != 1 {
				t.Errorf("after the restart: %v, %v", servers, err)
			}
		}
	})
}

func TestShutdownFinishesStreamThatBeginsMeanwhile(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		server := c.Live[1]
		server.Handle(app, slowServer(3*time.Second))
		var streams sync.WaitGroup
		defer streams.Wait()
		for _, delay := range []time.Duration{0, 2 * time.Second} {
			streams.Go(func() {
				sleep(delay)
				s, err := c.Live[0].OpenStreamTo(t.Context(), *host.InfoFromHost(server.Host), service, app)
				if err == nil {
					_, err = io.ReadAll(s)
					s.Close()
				}
				if err != nil {
					t.Errorf("the stream that began after %v: %v", delay, err)
				}
			})
		}
		sleep(time.Second)
		check(t, server.Shutdown(t.Context()))
	})
}

func TestHandlerMayCallLeave(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		server := c.Live[1]
		server.Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			return nil, server.Leave(t.Context())
		}))
		_, _ = c.Live[0].RouteToNode(within(t, 3*time.Second), server.ID(), app, nil, tapestry.Exactly) // A node that has left need not reply.
		if server.State() != tapestry.StateLeft {
			t.Errorf("state %v", server.State())
		}
	})
}

// The nodes stop one after the other. Only the first and the last return, without seeds.
func TestRejoinThroughTheOnlyLiveNeighbor(t *testing.T) {
	withCluster(t, 8, func(t *testing.T, c *nodetest.Cluster) {
		first, last := c.Live[0], c.Live[7]
		for _, m := range c.Live {
			check(t, m.Shutdown(t.Context()))
			if m != first && m != last {
				m.Host.Close()
				sleep(time.Second)
				c.Net.Crash(m.Index)
			}
		}
		nodetest.Start(t, first.Host, tapestry.WithDatastore(first.Disk))
		began := time.Now()
		n := nodetest.Start(t, last.Host, tapestry.WithDatastore(last.Disk))
		if took := time.Since(began); took > 2*time.Second || n.Status().Links == 0 {
			t.Errorf("the last node has %d links after %v", n.Status().Links, took)
		}
	})
}

// The client remembers the server of each object, and next uses one at each moment of its shutdown.
func TestMessageToRememberedServerDuringShutdown(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		client, server, other := c.Live[0], c.Live[1], c.Live[2]
		c.Each(func(m *nodetest.Member) { m.Handle(app, slowServer(0)) })
		objects := nodetest.GUIDs(200)
		for _, g := range objects {
			check(t, server.PublishObject(t.Context(), g, app))
		}
		var calls sync.WaitGroup
		defer calls.Wait()
		for i, g := range objects {
			calls.Go(func() {
				err := errors.Join(nodetest.ErrorOf(client.RouteToObject(t.Context(), g, app, nil)), other.PublishObject(t.Context(), g, app))
				sleep(time.Second + time.Duration(i)*3*time.Millisecond)
				if err := errors.Join(err, nodetest.ErrorOf(client.RouteToObject(t.Context(), g, app, nil))); err != nil {
					t.Errorf("message %d: %v", i, err)
				}
			})
		}
		sleep(time.Second)
		check(t, server.Shutdown(t.Context()))
		c.Kill(server)
	})
}

// A drained node withdraws all its objects but remains a member. After a restart it serves the
// objects again.
func TestDrainWithdrawsObjectsAndKeepsMembership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		disk := dssync.MutexWrap(datastore.NewMapDatastore())
		hosts := network.Hosts(5, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		nodes := nodetest.Star(t, hosts, nodetest.OnlyAt(1, tapestry.WithDatastore(disk)))
		time.Sleep(nodetest.SettleTime)
		requester, drained := nodes[4], nodes[1]
		many := nodetest.NamedGUIDs("many", 100)
		check(t, nodetest.ErrorOf(drained.PublishObjects(t.Context(), app, slices.Values(many))))
		one := tapestry.GUIDFromBytes([]byte("one"))
		check(t, drained.PublishObject(t.Context(), one, "other"))
		others := nodetest.NamedGUIDs("others", 1)[0]
		check(t, nodes[2].PublishObject(t.Context(), others, app))
		links := drained.Status().Links
		report, err := drained.Drain(t.Context())
		if err != nil || report.Withdrawn != 101 || len(report.Failed) != 0 || report.Messages == 0 {
			t.Fatalf("%+v, %v", report, err)
		}
		for _, g := range many {
			if ids, err := nodetest.Replicas(t, requester, g); !errors.Is(err, tapestry.ErrNotFound) {
				t.Fatalf("%v is found at %v: %v", g, ids, err)
			}
		}
		if err := drained.PublishObject(t.Context(), one, app); !errors.Is(err, tapestry.ErrDraining) {
			t.Errorf("publishing: %v", err)
		}
		if _, err := drained.PublishObjects(t.Context(), app, slices.Values(many)); !errors.Is(err, tapestry.ErrDraining) {
			t.Errorf("publishing many: %v", err)
		}
		if ids, err := nodetest.Replicas(t, drained, others); err != nil || len(ids) != 1 {
			t.Errorf("lookup from the drained node: %v, %v", ids, err)
		}
		if s := drained.Status(); !s.Ready || s.Links != links {
			t.Errorf("ready %v, %d links, had %d", s.Ready, s.Links, links)
		}
		check(t, drained.Close())
		again := nodetest.New(t, network.Again(1, tapestry.HostOptions(tapestry.DefaultMaxLinks)), tapestry.WithDatastore(disk))
		check(t, nodetest.JoinAndWait(t.Context(), again, nodetest.Seeds(hosts[0])...))
		time.Sleep(nodetest.SettleTime)
		for _, g := range many {
			if ids, err := nodetest.Replicas(t, requester, g); err != nil || len(ids) != 1 {
				t.Fatalf("%v is found at %v after the restart: %v", g, ids, err)
			}
		}
	})
}

// slowDisk takes a second for each write of the journal.
type slowDisk struct{ *nodetest.Disk }

func (d slowDisk) Sync(ctx context.Context, k datastore.Key) error {
	if strings.Contains(k.String(), "/published") {
		sleep(time.Second)
	}
	return d.Disk.Sync(ctx, k)
}

func TestDrainCoversPublishThatWaitsForDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Start(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host(), tapestry.WithDatastore(slowDisk{nodetest.NewDisk()}))
		g := tapestry.GUIDFromBytes([]byte("object"))
		published := make(chan error)
		go func() { published <- n.PublishObject(t.Context(), g, app) }()
		time.Sleep(500 * time.Millisecond)
		check(t, nodetest.ErrorOf(n.Drain(t.Context())))
		if err := <-published; !errors.Is(err, tapestry.ErrDraining) {
			t.Errorf("the publish in progress: %v", err)
		}
		if ids, err := nodetest.Replicas(t, n, g); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("the object is found at %v: %v", ids, err)
		}
	})
}
