package p2p_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// member starts a node with the real protocol core on a new simulated host.
func member(t testing.TB, net *p2ptest.Net, cfg p2p.Config) *p2p.Node {
	t.Helper()
	opt := libp2p.ChainOptions(limits.Managers(160), limits.DialOptions, hostconfig.Option, hostconfig.Dedicated)
	cfg.Network = overlay
	n, err := p2p.New(nodehost.New(net.Host(opt), cfg.Network), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

func addrOf(n *p2p.Node) peer.AddrInfo {
	return peer.AddrInfo{ID: n.Peer(), Addrs: n.Addrs()}
}

func must(t testing.TB, out *env.Outcome, err error) *env.Outcome {
	t.Helper()
	if err != nil || out.Status != env.OK {
		t.Fatalf("%+v, %v", out, err)
	}
	return out
}

func TestOverlayEndToEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 12
		ctx := context.Background()
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 2})
		nodes := make([]*p2p.Node, size)
		for i := range nodes {
			nodes[i] = member(t, net, p2p.Config{})
			var seeds []peer.AddrInfo
			if i > 0 {
				seeds = append(seeds, addrOf(nodes[0]))
			}
			out, err := nodes[i].Join(ctx, seeds)
			must(t, out, err)
		}
		time.Sleep(time.Minute)
		before := make([]uint64, size)
		for i, n := range nodes {
			before[i] = n.Status().Dials
			n.Apps.Handle("app", p2p.Handler{Deliver: func(_ context.Context, m p2p.Inbound) ([]byte, error) {
				return fmt.Appendf(nil, "%d got %s, signed %v", i, m.Payload, m.Authenticated), nil
			}})
		}
		for i := range nodes {
			guid := idspace.Hash([]byte{byte(i)})
			out, err := nodes[i].Do(ctx, func(call env.Call, deadline mono.Time) env.Local {
				return &env.PublishRequest{Call: call, GUID: guid, App: "app", Deadline: deadline}
			})
			must(t, out, err)
			from := nodes[(i+5)%size]
			out, err = from.Do(ctx, func(call env.Call, deadline mono.Time) env.Local {
				return &env.SendRequest{
					Call: call, Key: guid, Object: true, App: "app", Payload: []byte("hello"), Signed: true, Deadline: deadline,
				}
			})
			if got, want := string(must(t, out, err).Reply), fmt.Sprintf("%d got hello, signed true", i); got != want {
				t.Errorf("%q, want %q", got, want)
			}
		}
		for i, n := range nodes {
			st := n.Status()
			if st.Dials != before[i] {
				t.Errorf("publishing and sending dialed %d times", st.Dials-before[i])
			}
			if len(st.Faults)+len(st.Limits) > 0 {
				t.Errorf("faults %v, limits %v", st.Faults, st.Limits)
			}
			if i == 0 {
				t.Logf("%+v", st)
			}
		}
	})
}

var hostMethod = regexp.MustCompile(`internal/p2p/\w+\.\(`)

// hostGoroutines returns the stacks of all goroutines that are running a method of a package in
// internal/p2p. A test that calls it must not be parallel.
func hostGoroutines() (all []string) {
	buf := make([]byte, 1<<20)
	for g := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if hostMethod.MatchString(g) {
			all = append(all, g)
		}
	}
	return all
}

func TestCloseLeavesNoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, s := startQUICNodes(t, 4, p2p.Config{})
		n, peer, firewalled := s[0], s[1], s[2]
		net.Firewall(2)
		raw := newRawPeer(t, n)
		half := raw.open()
		half.Write([]byte{0x80}) // an incomplete hello
		inFrame := raw.greet()
		inFrame.Write([]byte{200, 1, 2, 3}) // an incomplete frame
		wait := func(ctx context.Context) { <-ctx.Done() }
		n.Apps.Handle("app", p2p.Handler{
			Deliver: func(ctx context.Context, _ p2p.Inbound) ([]byte, error) { wait(ctx); return nil, nil },
			Stream:  func(_ context.Context, _ idspace.ID, s network.Stream) { io.ReadAll(s) },
		})
		peer.Act(func(w env.World) { w.SendDial(n.ID(), beacon(1), env.Required) })
		body, err := peer.StreamDialer.OpenStream(context.Background(), n.ID(), n.Record(), "app", n.ID())
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		n.Act(func(w env.World) {
			w.Send(peer.ID(), beacon(1))
			w.SendDial(firewalled.ID(), beacon(1), env.Required) // still dialing when Close is called
			w.SetTimer(env.TimerKey{}, time.Hour)
			w.Deliver(&env.Upcall{App: "app"})
		})
		events, stop := n.Subscribers.Subscribe(1, nil)
		defer stop()
		failed := make(chan error)
		go func() {
			_, err := n.Do(context.Background(), request)
			failed <- err
		}()
		synctest.Wait()
		n.Act(func(w env.World) { w.Send(peer.ID(), beacon(2)) }) // Close must still write this frame.
		begun := time.Now()
		if err := n.Close(); err != nil {
			t.Error(err)
		}
		if took := time.Since(begun); took > time.Second {
			t.Errorf("closing took %v", took)
		}
		if err := <-failed; !errors.Is(err, p2p.ErrClosed) {
			t.Errorf("pending call: error = %v, want ErrClosed", err)
		}
		for range events { // The loop ends only if Close has closed the channel.
		}
		if _, err := io.ReadAll(body); err == nil {
			t.Error("a direct stream outlived the node")
		}
		time.Sleep(time.Second)
		if last := peer.got(wire.KindBeacon); len(last) != 2 {
			t.Errorf("%d beacons arrived, want 2", len(last))
		}
		for _, x := range s[1:] {
			x.Close()
		}
		if left := hostGoroutines(); len(left) > 0 {
			t.Errorf("%d goroutines left, first:\n%s", len(left), left[0])
		}
	})
}

func TestClosedNodeRejectsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		n := s[0]
		if _, err := p2p.NewWith(n.host, p2p.Config{Network: overlay}, new(fakeMachine)); err == nil {
			t.Error("a host accepted a second node of the same network")
		}
		n.Close()
		n.Close()
		ctx := context.Background()
		if _, err := n.Do(ctx, request); !errors.Is(err, p2p.ErrClosed) {
			t.Errorf("Do: %v", err)
		}
		if _, err := n.StreamDialer.OpenStream(ctx, s[1].ID(), nil, "a", s[1].ID()); !errors.Is(err, p2p.ErrClosed) {
			t.Errorf("OpenStream: %v", err)
		}
		if st := n.Status(); st.Peer != n.host.ID() {
			t.Errorf("Status: %+v", st)
		}
		events, _ := n.Subscribers.Subscribe(1, nil)
		if _, ok := <-events; ok {
			t.Error("a subscription to a closed node is open")
		}
		// After Close, the host can run another node of the same network.
		again := start(t, n.host, p2p.Config{})
		introduce(again, s[1])
		s[1].Act(func(w env.World) { w.SendDial(again.ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		if len(again.got(wire.KindBeacon)) != 1 {
			t.Error("the second node on the host received nothing")
		}
	})
}

func TestCloseAfterHostClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 2, p2p.Config{})
		s[0].Act(func(w env.World) { w.SendDial(s[1].ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		s[0].host.Close()
		s[0].Act(func(w env.World) { w.SendDial(s[1].ID(), beacon(2), env.Required) })
		time.Sleep(10 * time.Second)
		if err := s[0].Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestCloseResetsDialBackStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		// HostOption gets its own Config, because p2ptest clears EnableService over QUIC.
		serve := func(cfg *libp2p.Config) error {
			var own libp2p.Config
			own.EnableService = true
			err := dialback.HostOption(&own)
			cfg.UserFxOptions = append(cfg.UserFxOptions, own.UserFxOptions...)
			return err
		}
		n, requester := start(t, net.Host(serve), p2p.Config{}), net.Host()
		if err := requester.Connect(t.Context(), *host.InfoFromHost(n.host)); err != nil {
			t.Fatal(err)
		}
		s, err := requester.NewStream(t.Context(), n.host.ID(), "/tapestry/"+overlay+"/dialback/1.0.0")
		if err != nil {
			t.Fatal(err)
		}
		s.Write(nil) // Negotiate the protocol, but send no hello.
		time.Sleep(time.Second)
		began := time.Now()
		n.Close()
		if _, err := s.Read(make([]byte, 1)); !errors.Is(err, network.ErrReset) || time.Since(began) > time.Second {
			t.Errorf("got %v after %v, want an immediate reset", err, time.Since(began))
		}
	})
}
