package p2p_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

func store() datastore.Datastore { return dssync.MutexWrap(datastore.NewMapDatastore()) }

func TestJoinViaVerifiedSavedNeighbors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, others := startNodes(t, 1, p2p.Config{})
		h := net.Host()
		good, forged := someRecordAt(1, "/ip4/1.0.9.1/udp/1/quic-v1"), someRecordAt(2, "/ip4/1.0.9.2/udp/1/quic-v1")
		foreign := newRawPeer(t, others[0]).record("other")
		forged.Signature[0]++
		b, err := proto.Marshal(&wire.Records{Records: []*wire.SignedRecord{forged, good, foreign}})
		s := store()
		key := datastore.NewKey("/tapestry/" + overlay + "/" + p2p.IDOf(h).String() + "/neighbors")
		if err = errors.Join(err, s.Put(t.Context(), key, b)); err != nil {
			t.Fatal(err)
		}
		n := start(t, h, p2p.Config{Store: s})
		want, _ := good.Node()
		var joins []*env.JoinRequest
		n.onLocal.set(func(w env.World, l env.Local) {
			if j, ok := l.(*env.JoinRequest); ok {
				joins = append(joins, j)
				status := env.NoRoute
				if len(joins) == 2 {
					status = env.OK
				}
				w.Deliver(&env.Outcome{Call: j.Call, Status: status})
			}
		})
		if out, err := n.Join(t.Context(), nil); err != nil || out.Status != env.OK {
			t.Fatalf("%v, %v", out, err)
		}
		if len(joins) != 2 || len(joins[0].Seeds) != 1 || joins[0].Seeds[0] != want.ID() || len(joins[1].Seeds) != 0 {
			t.Errorf("want a join via the valid neighbor, then a new overlay: %v", joins)
		}
	})
}

func TestJoinCreatesOverlayIfSavedNeighborsAreGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		h := net.Host()
		b, err := proto.Marshal(&wire.Records{Records: []*wire.SignedRecord{someRecordAt(1, "/ip4/1.0.9.1/udp/1/quic-v1")}})
		s := store()
		key := datastore.NewKey("/tapestry/" + overlay + "/" + p2p.IDOf(h).String() + "/neighbors")
		if err = errors.Join(err, s.Put(t.Context(), key, b)); err != nil {
			t.Fatal(err)
		}
		n := start(t, h, p2p.Config{Store: s, Timeout: 10 * time.Second})
		var busy env.Call
		n.onLocal.set(func(w env.World, l env.Local) {
			switch l := l.(type) {
			case *env.JoinRequest:
				if busy != 0 {
					w.Deliver(&env.Outcome{Call: l.Call, Status: env.Busy})
				} else if len(l.Seeds) == 0 {
					w.Deliver(&env.Outcome{Call: l.Call})
				} else {
					busy = l.Call
				}
			case *env.Cancel:
				if l.Call == busy {
					busy = 0
				}
			}
		})
		begin := time.Now()
		if out, err := n.Join(t.Context(), nil); err != nil || out.Status != env.OK || time.Since(begin) != 5*time.Second {
			t.Errorf("%+v, %v after %v", out, err, time.Since(begin))
		}
	})
}

func TestLosingLastNeighborTriggersRejoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, peers := startNodes(t, 2, p2p.Config{})
		var lookups atomic.Int32
		n := start(t, net.Host(), p2p.Config{Seeds: func(_ context.Context, found func([]peer.AddrInfo)) error {
			lookups.Add(1)
			found([]peer.AddrInfo{*host.InfoFromHost(peers[0].host)})
			return nil
		}})
		introduce(append(peers, n)...)
		updates := func() int { return int(lookups.Load()) }
		useLink(n, peers[0], wire.Use_USE_LEAF)
		useLink(n, peers[1], wire.Use_USE_LEAF)
		n.onLocal.set(func(w env.World, l env.Local) {
			if j, ok := l.(*env.JoinRequest); ok {
				w.Deliver(&env.Outcome{Call: j.Call})
			}
		})
		if _, err := n.Join(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		lookups.Store(0)
		useLink(n, peers[1], wire.Use_USE_NONE)
		time.Sleep(5 * time.Second)
		if updates() != 0 {
			t.Fatalf("%d seed lookups while a neighbor was left", updates())
		}
		useLink(n, peers[0], wire.Use_USE_NONE)
		time.Sleep(5 * time.Second)
		before := updates()
		if before == 0 {
			t.Error("no seed lookup after the last neighbor was lost")
		}
		useLink(n, peers[0], wire.Use_USE_LEAF)
		time.Sleep(100 * time.Second)
		if more := updates() - before; more != 0 {
			t.Errorf("%d more seed lookups after the node got a neighbor", more)
		}
	})
}

// A removal is permanent, so a caller that wants to retry waits without further attempts.
func TestJoinOfRemovedHostFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, signer := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host(), rostersync.InvitationKey("signer")
		keeper, err := rostersync.Open(rostersync.Config{Self: p2p.IDOf(h), Network: overlay, Signer: rostersync.KeyID(signer)})
		if err != nil {
			t.Fatal(err)
		}
		removal, err := rostersync.Sign(roster.Statement{Kind: roster.Removed, Host: p2p.IDOf(h)}, overlay, signer)
		if err = errors.Join(err, keeper.Add([][]byte{removal.Envelope})); err != nil {
			t.Fatal(err)
		}
		n := start(t, h, p2p.Config{Roster: keeper})
		for _, c := range []struct {
			name  string
			retry func(*env.Outcome, error) bool
			wait  time.Duration
		}{
			{"retry declined", func(*env.Outcome, error) bool { return false }, 0},
			{"retry wanted", func(*env.Outcome, error) bool { return true }, time.Second},
			{"single attempt", nil, 0},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			begin := time.Now()
			_, err := n.JoinWith(ctx, rejoin.Request{Retry: c.retry})
			cancel()
			if took := time.Since(begin); !errors.Is(err, roster.ErrRemoved) || took != c.wait {
				t.Fatalf("%s: %v after %v, want the removal after %v", c.name, err, took, c.wait)
			}
		}
	})
}
