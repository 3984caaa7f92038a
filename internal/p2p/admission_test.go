package p2p_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// blockingResetHost simulates peers that have stopped reading: resetting an inbound stream blocks
// until free is closed.
type blockingResetHost struct {
	host.Host
	free chan struct{}
}

func (h blockingResetHost) SetStreamHandler(id protocol.ID, f network.StreamHandler) {
	h.Host.SetStreamHandler(id, func(s network.Stream) { f(blockingResetStream{s, h.free}) })
}

type blockingResetStream struct {
	network.Stream
	free chan struct{}
}

func (s blockingResetStream) ResetWithError(code network.StreamErrorCode) error {
	<-s.free
	return s.Stream.ResetWithError(code)
}

// The event loop must keep running when resetting the stream of a revoked peer blocks.
func TestRevokedPeerDoesNotBlockLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, key := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), p2ptest.Key(99, 0)
		operator, err := peer.IDFromPrivateKey(key)
		if err != nil {
			t.Fatal(err)
		}
		var revoked atomic.Bool
		free := make(chan struct{})
		var s []*testNode
		for i, h := range []host.Host{blockingResetHost{net.Host(), free}, net.Host()} {
			text, err := admission.Certificate{Network: overlay, Peer: h.ID(), Until: time.Now().Add(time.Hour), Serial: uint64(i)}.Sign(key)
			if err != nil {
				t.Fatal(err)
			}
			s = append(s, start(t, h, p2p.Config{Admission: &records.Admission{Certificate: text, Rules: admission.Rules{
				Operators: []peer.ID{operator}, Revoked: func(c admission.Certificate) bool { return c.Serial == 1 && revoked.Load() },
			}}}))
		}
		introduce(s...)
		s[1].Act(func(w env.World) { w.SendDial(s[0].ID(), beacon(1), env.Required) })
		time.Sleep(time.Second)
		revoked.Store(true)
		time.Sleep(time.Minute)
		worked := make(chan struct{})
		go func() {
			s[0].Act(func(env.World) {})
			close(worked)
		}()
		select {
		case <-worked:
		case <-time.After(time.Second):
			t.Error("the loop waits for the revoked peer")
		}
		close(free)
		<-worked
		if s[0].Status().Faults["certificate is revoked"] == 0 {
			t.Error("the link to the revoked peer was not ended")
		}
	})
}
