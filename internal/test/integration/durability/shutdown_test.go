package durability_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

var service = tapestry.GUIDFromBytes([]byte("service"))

// slowServer answers messages and streams after a delay.
type slowServer time.Duration

func (d slowServer) Deliver(ctx context.Context, _ tapestry.Message) ([]byte, error) {
	job.Sleep(ctx, time.Duration(d))
	return nil, ctx.Err()
}

func (d slowServer) Stream(ctx context.Context, _ tapestry.GUID, s network.Stream) {
	defer s.Close()
	if job.Sleep(ctx, time.Duration(d)) {
		s.Write([]byte("done"))
	}
}

func (m *member) readStream(ctx context.Context) error {
	s, _, err := m.OpenStream(ctx, service, app)
	if err != nil {
		return err
	}
	defer s.Reset()
	_, err = io.ReadFull(s, make([]byte, len("done")))
	return err
}

func TestRollingRestartFailsNoRequest(t *testing.T) {
	withCluster(t, 6, func(t *testing.T, c *cluster) {
		client, servers := c.live[0], c.live[1:]
		c.each(func(m *member) { m.Handle(app, slowServer(100*time.Millisecond)) })
		for _, m := range servers[:3] {
			check(t, m.PublishObject(t.Context(), service, app))
		}
		r := client.register(t, servers[:3]...)
		var keys atomic.Int64
		requests := map[string]func(context.Context) error{
			"message": func(ctx context.Context) error { return nodetest.ErrorOf(client.RouteToObject(ctx, service, app, nil)) },
			"query": func(ctx context.Context) error {
				return nodetest.ErrorOf(client.Query(ctx, tapestry.GUIDFromBytes(fmt.Append(nil, keys.Add(1))), app, nil))
			},
			"stream":  client.readStream,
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
					for job.Sleep(running, 30*time.Millisecond) {
						if err := request(within(t, 10*time.Second)); err != nil {
							t.Errorf("%s: %v", name, err)
						}
					}
				})
			}
		}
		for _, m := range servers {
			sleep(time.Second)
			c.shutdown(m)
			c.restart(m, m.disk)
		}
	})
}

// Each node has sent pointers to nodes that have left since, and does not wait for those.
func TestShutdownIsQuickInRollingReplacement(t *testing.T) {
	withCluster(t, 7, func(t *testing.T, c *cluster) {
		for _, m := range c.live {
			for _, g := range nodetest.GUIDs(5) {
				check(t, m.PublishObject(t.Context(), g, app))
			}
		}
		for _, m := range c.live {
			c.add()
			began := time.Now()
			c.shutdown(m)
			if took := time.Since(began); took > 2*time.Second { // Waiting for a node that has left takes 4 s or more.
				t.Errorf("node %d took %v", m.index, took)
			}
		}
	})
}

func TestShutdownWaitsForStreamsUntilDeadline(t *testing.T) {
	for timeout, wantErr := range map[time.Duration]error{time.Minute: nil, 9 * time.Second: context.DeadlineExceeded} {
		t.Run(timeout.String(), func(t *testing.T) {
			withCluster(t, 2, func(t *testing.T, c *cluster) {
				server, read := c.live[1], make(chan error)
				server.Handle(app, slowServer(30*time.Second))
				check(t, server.PublishObject(t.Context(), service, app))
				go func() { read <- c.live[0].readStream(t.Context()) }()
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
	withCluster(t, 2, func(t *testing.T, c *cluster) {
		check(t, c.live[0].PublishObject(t.Context(), service, app))
		for range 3 {
			m := c.add()
			c.kill(m)
			m = c.startAgain(m, m.disk, nil)
			if servers, err := nodetest.Replicas(t, m.Node, service); err != nil || len(servers) != 1 {
				t.Errorf("after the restart: %v, %v", servers, err)
			}
		}
	})
}

func TestShutdownFinishesStreamThatBeginsMeanwhile(t *testing.T) {
	withCluster(t, 2, func(t *testing.T, c *cluster) {
		server := c.live[1]
		server.Handle(app, slowServer(3*time.Second))
		var streams sync.WaitGroup
		defer streams.Wait()
		for _, delay := range []time.Duration{0, 2 * time.Second} {
			streams.Go(func() {
				sleep(delay)
				s, err := c.live[0].OpenStreamTo(t.Context(), *host.InfoFromHost(server.host), service, app)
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
	withCluster(t, 2, func(t *testing.T, c *cluster) {
		server := c.live[1]
		server.Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			return nil, server.Leave(t.Context())
		}))
		_, _ = c.live[0].RouteToNode(within(t, 3*time.Second), server.ID(), app, nil, tapestry.Exactly) // A node that has left need not reply.
		if server.State() != tapestry.StateLeft {
			t.Errorf("state %v", server.State())
		}
	})
}

// The nodes stop one after the other. Only the first and the last return, without seeds.
func TestRejoinThroughTheOnlyLiveNeighbor(t *testing.T) {
	withCluster(t, 8, func(t *testing.T, c *cluster) {
		first, last := c.live[0], c.live[7]
		for _, m := range c.live {
			check(t, m.Shutdown(t.Context()))
			if m != first && m != last {
				m.host.Close()
				sleep(time.Second)
				c.net.Crash(m.index)
			}
		}
		nodetest.Start(t, first.host, tapestry.WithDatastore(first.disk))
		began := time.Now()
		n := nodetest.Start(t, last.host, tapestry.WithDatastore(last.disk))
		if took := time.Since(began); took > 2*time.Second || n.Status().Links == 0 {
			t.Errorf("the last node has %d links after %v", n.Status().Links, took)
		}
	})
}

// The client remembers the server of each object, and next uses one at each moment of its shutdown.
func TestMessageToRememberedServerDuringShutdown(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, c *cluster) {
		client, server, other := c.live[0], c.live[1], c.live[2]
		c.each(func(m *member) { m.Handle(app, slowServer(0)) })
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
		c.kill(server)
	})
}
