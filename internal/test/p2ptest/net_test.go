package p2ptest_test

import (
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// onBothTransports runs a test in memory and over real QUIC, which shows that the in-memory
// transport behaves like QUIC.
func onBothTransports(t *testing.T, cfg p2ptest.Config, test func(*testing.T, *p2ptest.Net)) {
	for _, name := range []string{"memory", "quic"} {
		t.Run(name, func(t *testing.T) {
			cfg.QUIC = name == "quic"
			synctest.Test(t, func(t *testing.T) { test(t, p2ptest.NewNet(t, cfg)) })
		})
	}
}

func connect(from, to host.Host) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	return from.Connect(ctx, peer.AddrInfo{ID: to.ID(), Addrs: to.Addrs()})
}

// streamPair adds two hosts and returns both ends of a stream between them.
func streamPair(t *testing.T, n *p2ptest.Net) (h []host.Host, client, server network.Stream) {
	t.Helper()
	h = n.Hosts(2)
	accepted := make(chan network.Stream, 1)
	h[1].SetStreamHandler("/test", func(s network.Stream) { accepted <- s })
	if err := connect(h[0], h[1]); err != nil {
		t.Fatal(err)
	}
	client, err := h[0].NewStream(t.Context(), h[1].ID(), "/test")
	if err != nil {
		t.Fatal(err)
	}
	client.Write(nil) // completes the lazy protocol negotiation
	return h, client, <-accepted
}

func TestLatencyIsPerPair(t *testing.T) {
	latency := func(from, to int) time.Duration { return time.Duration(from+to) * 10 * time.Millisecond }
	onBothTransports(t, p2ptest.Config{Latency: latency}, func(t *testing.T, n *p2ptest.Net) {
		h := n.Hosts(3)
		for _, pair := range [][2]int{{0, 1}, {1, 2}} {
			a, b := h[pair[0]], h[pair[1]]
			if err := connect(a, b); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			r, want := <-ping.Ping(ctx, a, b.ID()), 2*latency(pair[0], pair[1])
			cancel()
			if r.Error != nil || r.RTT < want || r.RTT > want+want/5 {
				t.Errorf("%v: round trip %v, %v; want %v", pair, r.RTT, r.Error, want)
			}
		}
	})
}

func TestKeyIsDeterministic(t *testing.T) {
	for i := range 3 {
		if !p2ptest.Key(7, i).Equals(p2ptest.Key(7, i)) {
			t.Error("the same seed and index gave another key")
		}
		if p2ptest.Key(7, i).Equals(p2ptest.Key(8, i)) || p2ptest.Key(7, i).Equals(p2ptest.Key(7, i+1)) {
			t.Error("another seed or index gave the same key")
		}
	}
}

func TestDialChecksPeerID(t *testing.T) {
	onBothTransports(t, p2ptest.Config{}, func(t *testing.T, n *p2ptest.Net) {
		h := n.Hosts(3)
		err := h[0].Connect(t.Context(), peer.AddrInfo{ID: h[2].ID(), Addrs: h[1].Addrs()})
		if mismatch, ok := errors.AsType[sec.ErrPeerIDMismatch](err); !ok || mismatch.Actual != h[1].ID() {
			t.Errorf("got %v, want a peer ID mismatch", err)
		}
	})
}

func TestFirewallAdmitsOnlyReplies(t *testing.T) {
	onBothTransports(t, p2ptest.Config{}, func(t *testing.T, n *p2ptest.Net) {
		h := n.Hosts(2)
		n.Firewall(0)
		start := time.Now()
		if err := connect(h[1], h[0]); err == nil || time.Since(start).Round(time.Second) != 5*time.Second {
			t.Errorf("inbound dial: %v after %v; want a timeout after 5s", err, time.Since(start))
		}
		if err := connect(h[0], h[1]); err != nil {
			t.Error("outbound dial:", err)
		}
	})
}

func TestCrashIsDetectedOnlyByTimeout(t *testing.T) {
	onBothTransports(t, p2ptest.Config{}, func(t *testing.T, n *p2ptest.Net) {
		h, _, _ := streamPair(t, n)
		n.Crash(1)
		h[1].Close()
		time.Sleep(5 * time.Second) // bubble: onBothTransports
		if h[0].Network().Connectedness(h[1].ID()) != network.Connected {
			t.Error("the connection closed before the idle timeout")
		}
		time.Sleep(time.Minute) // bubble: onBothTransports
		if h[0].Network().Connectedness(h[1].ID()) == network.Connected {
			t.Error("the connection outlived its host")
		}
	})
}

func TestCutDelaysDataUntilHealed(t *testing.T) {
	onBothTransports(t, p2ptest.Config{}, func(t *testing.T, n *p2ptest.Net) {
		_, client, server := streamPair(t, n)
		n.Cut(0, 1)
		io.WriteString(client, "late")
		client.CloseWrite()
		server.SetReadDeadline(time.Now().Add(3 * time.Second))
		if got, err := io.ReadAll(server); len(got) > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("during the cut: read %q, %v", got, err)
		}
		n.Heal(0, 1)
		server.SetReadDeadline(time.Time{})
		if got, err := io.ReadAll(server); string(got) != "late" || err != nil {
			t.Errorf("after the cut: read %q, %v", got, err)
		}
	})
}

func TestCutInOneDirectionClosesConnection(t *testing.T) {
	onBothTransports(t, p2ptest.Config{}, func(t *testing.T, n *p2ptest.Net) {
		h, _, _ := streamPair(t, n)
		n.Cut(1, 0)
		time.Sleep(time.Minute) // bubble: onBothTransports
		if len(h[0].Network().Conns()) != 0 {
			t.Error("the connection survived without inbound packets")
		}
		n.Heal(1, 0)
		if err := connect(h[0], h[1]); err != nil {
			t.Error("after the cut:", err)
		}
	})
}

func TestStreamBlocksWriterUntilRead(t *testing.T) {
	onBothTransports(t, p2ptest.Config{}, func(t *testing.T, n *p2ptest.Net) {
		_, client, server := streamPair(t, n)
		data := make([]byte, 2<<20)
		client.SetWriteDeadline(time.Now().Add(time.Second))
		written, err := client.Write(data)
		if written < 500<<10 || written > 520<<10 || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("wrote %d bytes, %v; want one window and a timeout", written, err)
		}
		client.SetWriteDeadline(time.Time{})
		go func() {
			client.Write(data[written:])
			client.CloseWrite()
		}()
		if got, err := io.ReadAll(server); len(got) != len(data) || err != nil {
			t.Errorf("read %d bytes, %v", len(got), err)
		}
	})
}

func TestStreamResetCarriesCode(t *testing.T) {
	onBothTransports(t, p2ptest.Config{}, func(t *testing.T, n *p2ptest.Net) {
		_, client, server := streamPair(t, n)
		client.ResetWithError(7)
		want := &network.StreamError{ErrorCode: 7, Remote: true}
		if _, err := io.ReadAll(server); !errors.Is(err, want) {
			t.Errorf("read: %v, want %v", err, want)
		}
		synctest.Wait()
		if _, err := server.Write([]byte{1}); !errors.Is(err, want) {
			t.Errorf("write: %v, want %v", err, want)
		}
	})
}

func TestLossIsRecovered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, client, server := streamPair(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 3, Loss: 0.1}))
		go func() {
			client.Write(make([]byte, 1<<20))
			client.CloseWrite()
		}()
		if got, err := io.ReadAll(server); len(got) != 1<<20 || err != nil {
			t.Errorf("read %d bytes, %v", len(got), err)
		}
	})
}
