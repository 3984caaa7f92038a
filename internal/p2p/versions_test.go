package p2p_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// joinError tries to join through a host that runs no compatible node, and returns the error.
func joinError(t *testing.T, n *testNode, by host.Host) error {
	t.Helper()
	n.fakeMachine.onLocal.set(func(w env.World, l env.Local) {
		if _, ok := l.(*env.JoinRequest); ok {
			w.SendDial(p2p.IDOf(by), beacon(1), env.Required)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	_, err := n.Join(ctx, []peer.AddrInfo{*host.InfoFromHost(by)})
	if err == nil {
		t.Fatal("joined")
	}
	return err
}

// When identify shows that a seed supports only another protocol version, the join error and the
// status report which side to update.
func TestVersionConflictFromIdentify(t *testing.T) {
	for name, c := range map[string]struct {
		speaks protocol.ID
		want   string
	}{
		"newer": {"/tapestry/" + overlay + "/2.0.0", "it speaks version 2 of the protocol, and this node version 1: update tapestry on this host"},
		"older": {"/tapestry/" + overlay + "/0.9.0", "it speaks version 0 of the protocol, and this node version 1: update tapestry on the other host"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{})
				other := net.Host()
				other.SetStreamHandler(c.speaks, func(s network.Stream) { s.Reset() })
				n := start(t, net.Host(), p2p.Config{})
				if err := joinError(t, n, other); !strings.Contains(err.Error(), "seed "+other.ID().String()+": "+c.want) {
					t.Errorf("Join error = %q, want %q", err, c.want)
				}
				if s := n.Status(); len(s.Conflicts) != 1 || !strings.HasSuffix(s.Conflicts[0], c.want) || s.Faults["unknown version"] == 0 {
					t.Errorf("status: %q, faults %v", s.Conflicts, s.Faults)
				}

				// The conflict is cleared when the peer reconnects with support for both versions.
				other.SetStreamHandler(p2p.Protocol(overlay), func(s network.Stream) { s.Reset() })
				other.Network().ClosePeer(n.host.ID())
				time.Sleep(time.Minute)
				connect(t, other, n.host)
				time.Sleep(time.Second)
				if s := n.Status(); len(s.Conflicts) != 0 {
					t.Errorf("after the update: %q", s.Conflicts)
				}
			})
		})
	}
}

func TestVersionConflictFromHello(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		hello := r.helloMessage()
		hello.Version = 2
		r.write(r.open(), frame(hello))
		time.Sleep(time.Second)
		if c := s[0].Status().Conflicts; len(c) != 1 || !strings.Contains(c[0], "update tapestry on this host") {
			t.Errorf("conflicts: %q", c)
		}
	})
}

func TestFeaturesAreRequired(t *testing.T) {
	for missing := wire.Feature(1); missing&wire.Required != 0; missing <<= 1 {
		synctest.Test(t, func(t *testing.T) {
			_, s := startNodes(t, 1, p2p.Config{})
			r := newRawPeer(t, s[0])
			greet := func(features wire.Feature) p2p.Status {
				hello := r.helloMessage()
				hello.Features = uint64(features)
				r.write(r.open(), frame(hello))
				time.Sleep(time.Second)
				return s[0].Status()
			}
			if got := greet(wire.Features &^ missing); len(got.Conflicts) != 1 || !strings.Contains(got.Conflicts[0], adviceFeatures) {
				t.Errorf("without feature %d: conflicts %q", missing, got.Conflicts)
			}
			if n := len(s[0].got(wire.KindHello)); n != 0 {
				t.Errorf("without feature %d: %d hellos were accepted", missing, n)
			}
			// A new protocol makes libp2p identify the peer again.
			r.host.SetStreamHandler("/other", func(s network.Stream) { s.Reset() })
			time.Sleep(time.Second)
			if got := s[0].Status().Conflicts; len(got) != 1 {
				t.Errorf("after identify: conflicts %q", got)
			}
			const unknown = 1 << 40
			if got := greet(wire.Features | unknown); len(got.Conflicts) != 0 || len(s[0].got(wire.KindHello)) != 1 {
				t.Errorf("after an upgrade: conflicts %q, or the hello was not accepted", got.Conflicts)
			}
		})
	}
}

const adviceFeatures = "lacks required features of the protocol: update tapestry on the other host"

func TestFeaturesOfSeedAreInJoinError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		hello := r.helloMessage()
		hello.Features = uint64(wire.Features &^ 256)
		r.host.SetStreamHandler(p2p.Protocol(overlay), func(network.Stream) { r.write(r.open(), frame(hello)) })
		if err := joinError(t, s[0], r.host); !strings.Contains(err.Error(), adviceFeatures) {
			t.Errorf("Join error = %q", err)
		}
	})
}

// The seed behaves like a node that cannot decode this node's frames: it resets the first stream
// with a protocol violation, and then bans the peer. The join error must report the violation
// rather than the ban.
func TestVersionConflictFromProtocolViolation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		other := net.Host()
		codes := []network.StreamErrorCode{network.StreamProtocolViolation, network.StreamGated}
		other.SetStreamHandler(p2p.Protocol(overlay), func(s network.Stream) {
			s.ResetWithError(codes[0])
			codes = codes[len(codes)-1:]
		})
		if err := joinError(t, start(t, net.Host(), p2p.Config{}), other); !strings.Contains(err.Error(), "compare tapestry version on both hosts") {
			t.Errorf("Join error = %q", err)
		}
	})
}

// A message with an enum value from a later version is skipped, and the stream stays open.
func TestVersionUnknownEnumValueIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		r := newRawPeer(t, s[0])
		r.write(r.greet(), frame(&wire.Beacon{Seq: 1, Use: 77}), frame(beacon(2)))
		time.Sleep(time.Second)
		if len(s[0].got(wire.KindBeacon)) != 1 || s[0].Status().Faults["unknown kind"] != 1 {
			t.Errorf("%d beacons, faults %v", len(s[0].got(wire.KindBeacon)), s[0].Status().Faults)
		}
	})
}
