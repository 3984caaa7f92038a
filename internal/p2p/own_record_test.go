package p2p_test

import (
	"encoding/binary"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

func TestOwnRecordTracksHostAddrs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{})
		extra := multiaddr.StringCast("/ip4/192.0.2.9/udp/9/quic-v1")
		var moved atomic.Bool
		h := net.Host(libp2p.AddrsFactory(func(own []multiaddr.Multiaddr) []multiaddr.Multiaddr {
			if moved.Load() {
				return append(own[:len(own):len(own)], extra)
			}
			return own
		}))
		n := start(t, h, p2p.Config{Zone: "eu/a"})
		first, err := n.Record().Node()
		if err != nil || len(first.Addrs) != 1 || first.Zone != "eu/a" || first.Network != overlay || first.ID() != n.ID() {
			t.Fatalf("%v, %v", first, err)
		}
		moved.Store(true)
		time.Sleep(time.Minute)
		second, err := n.Record().Node()
		if err != nil || len(second.Addrs) != 2 || !second.Newer(first) {
			t.Errorf("%v, %v", second, err)
		}
		if got := count(n.fakeMachine, func(c *env.SelfChanged) bool { return c.Record == n.Record() }); got != 1 {
			t.Errorf("%d SelfChanged messages, want 1", got)
		}
	})
}

func TestGenerationComesFromDatastore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := p2ptest.NewNet(t, p2ptest.Config{Seed: 77}).Host(), store()
		key := datastore.NewKey("/tapestry/saved/" + p2p.IDOf(h).String() + "/generation")
		if err := s.Put(t.Context(), key, []byte("corrupt")); err != nil {
			t.Fatal(err)
		}
		cfg := p2p.Config{Network: "saved", Store: s}
		if _, err := p2p.NewWith(h, cfg, new(fakeMachine)); !errors.Is(err, records.ErrDatastore) {
			t.Errorf("corrupt generation: error = %v, want ErrDatastore", err)
		}
		last := uint64(time.Now().Unix()) + 1000
		if err := s.Put(t.Context(), key, binary.BigEndian.AppendUint64(nil, last)); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			n := start(t, h, cfg)
			got := n.Status().Generation
			if rec, err := n.Record().Node(); err != nil || rec.Generation != got || got <= last {
				t.Errorf("generation %d after %d; record %v, %v", got, last, rec, err)
			}
			last = got
			n.Close()
		}
	})
}
