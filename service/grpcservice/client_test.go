package grpcservice_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/service/grpcservice"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A replica counts its calls, each of which takes 5 ms.
type replica struct {
	grpc_health_v1.UnimplementedHealthServer
	node   *tapestry.Node
	server *grpc.Server
	calls  atomic.Int32
	code   atomic.Uint32 // the status with which it fails at once
}

func (r *replica) Check(context.Context, *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	r.calls.Add(1)
	if code := codes.Code(r.code.Load()); code != codes.OK {
		return nil, status.Error(code, "no database")
	}
	sleep(5 * time.Millisecond)
	return &grpc_health_v1.HealthCheckResponse{}, nil
}

func sleep(d time.Duration) {
	time.Sleep(d) // bubble: virtual time of the calling test
}

func serve(t *testing.T, n *tapestry.Node) *replica {
	l, err := service.Listen(t.Context(), n, "health")
	if err != nil {
		t.Fatal(err)
	}
	r := &replica{node: n, server: grpc.NewServer()}
	grpc_health_v1.RegisterHealthServer(r.server, r)
	go r.server.Serve(l)
	t.Cleanup(r.server.Stop)
	return r
}

// bubble runs test with a client, from which the zone "near" is 4 ms away and "far" is 40 ms.
func bubble(t *testing.T, test func(*testing.T, *tapestrytest.Overlay, grpc_health_v1.HealthClient)) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		o.SetRTT("home", "near", 4*time.Millisecond)
		o.SetRTT("home", "far", 40*time.Millisecond)
		test(t, o, connect(t, service.NewDialer(o.Add("home"))))
	})
}

func connect(t *testing.T, d *service.Dialer, opts ...grpc.DialOption) grpc_health_v1.HealthClient {
	conn, err := grpcservice.NewClient(d, "health", opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return grpc_health_v1.NewHealthClient(conn)
}

// underLoad makes 1000 calls a second while during runs. It returns the errors, and the duration of
// the slowest successful call.
func underLoad(client grpc_health_v1.HealthClient, during func()) (errs []error, slowest time.Duration) {
	var mu sync.Mutex
	var running sync.WaitGroup
	var stop atomic.Bool
	running.Go(func() {
		for ; !stop.Load(); sleep(time.Millisecond) {
			running.Go(func() {
				began := time.Now()
				_, err := client.Check(context.Background(), &grpc_health_v1.HealthCheckRequest{})
				mu.Lock()
				defer mu.Unlock()
				if err != nil {
					errs = append(errs, err)
				} else {
					slowest = max(slowest, time.Since(began))
				}
			})
		}
	})
	during()
	stop.Store(true)
	running.Wait()
	return errs, slowest
}

func TestBalanceAndKill(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, client grpc_health_v1.HealthClient) {
		far := serve(t, o.Add("far"))
		near := []*replica{serve(t, o.Add("near")), serve(t, o.Add("near")), serve(t, o.Add("near"))}
		if errs, _ := underLoad(client, func() { sleep(2 * time.Second) }); len(errs) > 0 {
			t.Fatal(errs)
		}
		for _, r := range near {
			if calls := r.calls.Load(); calls < 500 || calls > 840 || far.calls.Load() >= 20 {
				t.Errorf("of 2000 calls, a near replica got %d and the far one %d", calls, far.calls.Load())
			}
		}
		errs, slowest := underLoad(client, func() {
			sleep(300 * time.Millisecond)
			o.Kill(near[0].node)
			sleep(2 * time.Second)
		})
		t.Logf("%d calls failed, the slowest of the others took %v", len(errs), slowest)
		if len(errs) > 15 || slowest > time.Second { // About 9 are in flight at any time.
			t.Fail()
		}
	})
}

func TestCanaryAndDrain(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, client grpc_health_v1.HealthClient) {
		old, canary := serve(t, o.Add("near")), serve(t, o.Add("near", tapestry.WithWeight(10)))
		// The bounds are more than five standard deviations from the mean of 500 calls.
		expect := func(least, most int32) {
			t.Helper()
			errs, _ := underLoad(client, func() { sleep(500 * time.Millisecond) })
			got, others := canary.calls.Swap(0), old.calls.Swap(0)
			if percent := 100 * got / (got + others); len(errs) > 0 || percent < least || percent > most {
				t.Errorf("the canary has got %d calls and the other %d, want %d to %d%%; errors %v", got, others, least, most, errs)
			}
		}
		expect(2, 17)
		if err := old.node.SetWeight(0); err != nil {
			t.Fatal(err)
		}
		sleep(30 * time.Second)
		expect(100, 100)
		canary.server.Stop()
		sleep(time.Second)
		expect(0, 0)
	})
}

func TestRollingRestartFailsNoCall(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, client grpc_health_v1.HealthClient) {
		replicas := []*replica{serve(t, o.Add("far")), serve(t, o.Add("near")), serve(t, o.Add("near"))}
		errs, _ := underLoad(client, func() {
			for i, r := range replicas {
				sleep(500 * time.Millisecond)
				if i == 1 { // Each of the two suffices.
					r.server.GracefulStop()
				}
				if err := r.node.Shutdown(t.Context()); err != nil {
					t.Error(err)
				}
				replicas[i] = serve(t, o.Restart(r.node))
			}
			sleep(time.Second)
		})
		if len(errs) > 0 || replicas[1].calls.Load() == 0 || replicas[2].calls.Load() == 0 {
			t.Errorf("errors %v; the new replicas got %d and %d calls", errs, replicas[1].calls.Load(), replicas[2].calls.Load())
		}
	})
}

func TestClientMovesToNearerReplicaAndBack(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, client grpc_health_v1.HealthClient) {
		if _, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err == nil || !strings.Contains(err.Error(), "no replicas") {
			t.Errorf("without replicas: %v", err)
		}
		far := serve(t, o.Add("far"))
		sleep(time.Second)
		errs, _ := underLoad(client, func() {
			sleep(300 * time.Millisecond)
			near := serve(t, o.Add("near"))
			sleep(time.Second)
			far.calls.Store(0)
			sleep(300 * time.Millisecond)
			if n := far.calls.Load(); n > 0 {
				t.Errorf("the far replica still got %d calls", n)
			}
			near.server.GracefulStop()
			sleep(300 * time.Millisecond)
		})
		if len(errs) > 0 || far.calls.Load() == 0 {
			t.Errorf("errors %v; the far replica got %d calls", errs, far.calls.Load())
		}
	})
}

// failures makes calls, 20 ms apart, and returns how many fail.
func failures(client grpc_health_v1.HealthClient, calls int) (failed int) {
	for range calls {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		if _, err := client.Check(ctx, &grpc_health_v1.HealthCheckRequest{}); err != nil {
			failed++
		}
		cancel()
		sleep(20 * time.Millisecond)
	}
	return failed
}

func TestFailingReplicaIsAvoided(t *testing.T) {
	for name, opts := range map[string][]grpc.DialOption{"default": nil, "own config": {grpc.WithDefaultServiceConfig("{}")}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, o *tapestrytest.Overlay, _ grpc_health_v1.HealthClient) {
				near := serve(t, o.Add("near"))
				serve(t, o.Add("far"))
				client := connect(t, service.NewDialer(o.Add("home")), opts...)
				failures(client, 50)
				near.code.Store(uint32(codes.NotFound))
				if n := failures(client, 50); n != 50 {
					t.Errorf("a replica that responds NotFound got %d of 50 calls", n)
				}
				near.code.Store(uint32(codes.Unavailable))
				if n := failures(client, 600); n >= 12 {
					t.Errorf("%d of 600 calls failed", n)
				}
			})
		})
	}
}

func TestReplicaWithoutConnectionFailsNoCall(t *testing.T) {
	refuse := service.Admit(func(context.Context, net.Conn) error { return errors.New("no") })
	for name, opts := range map[string][]service.ListenOption{"refuses": {refuse}, "never shakes hands": nil} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, o *tapestrytest.Overlay, client grpc_health_v1.HealthClient) {
				serve(t, o.Add("far"))
				if _, err := service.Listen(t.Context(), o.Add("near"), "health", opts...); err != nil {
					t.Fatal(err)
				}
				if n := failures(client, 50); n > 0 {
					t.Errorf("%d calls failed", n)
				}
			})
		})
	}
}

func TestDialOptionsApplyToCalls(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay, _ grpc_health_v1.HealthClient) {
		near, a, b := serve(t, o.Add("near")), serve(t, o.Add("far")), serve(t, o.Add("far"))
		client := connect(t, service.NewDialer(o.Add("home"), service.Prefer("far"), service.ClientAffinity()))
		if n := failures(client, 50); n > 0 || max(a.calls.Load(), b.calls.Load()) != 50 {
			t.Errorf("%d calls failed; near got %d, the preferred ones %d and %d", n, near.calls.Load(), a.calls.Load(), b.calls.Load())
		}
	})
}
