package objects_test

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A node that has reached a limit refuses new pointers, tells the publisher which limit it is, and
// counts the refusal. It evicts nothing.
func TestLimitRefusalsAreReportedAndCounted(t *testing.T) {
	t.Parallel()
	for name, full := range map[string]struct {
		limits    tapestry.Limits
		wantLimit string
	}{
		"pointers":         {tapestry.Limits{Pointers: 4}, "pointers brought by one peer"},
		"bytes":            {tapestry.Limits{PointerBytes: 450}, "bytes of pointers at one node"},
		"bytes of one":     {tapestry.Limits{PointerBytes: 1500}, "pointers brought by one peer"},
		"pointers of one":  {tapestry.Limits{PointersPerNode: 2}, "pointers of one server"},
		"published at all": {tapestry.Limits{Published: 2}, "objects published here"},
	} {
		limits := full.limits
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := nodetest.Settled(t, 2, tapestry.WithLimits(limits))
				all := nodetest.GUIDs(10)
				r, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(all))
				if !errors.Is(err, tapestry.ErrLimit) || r.Placed < 1 || len(r.Failed) == 0 || r.Placed+len(r.Failed) != 10 {
					t.Fatalf("%d placed, %d failed: %v", r.Placed, len(r.Failed), err)
				}
				by := nodes[1].ID()
				if limits.Published > 0 {
					by = nodes[0].ID()
				}
				for _, f := range r.Failed {
					var limit *tapestry.LimitError
					if !errors.As(f.Err, &limit) || len(limit.Refusals) != 1 {
						t.Fatalf("%v", f.Err)
					}
					at := limit.Refusals[0]
					if at.By != by || at.Limit != full.wantLimit || at.RetryAfter != 0 { // no retry time is known
						t.Errorf("%v", f.Err)
					}
				}
				t.Log(r.Failed[0].Err)
				s := nodes[1].Status()
				t.Logf("%d placed; the other keeps %d of %d bytes and refused %d", r.Placed, s.Pointers, s.Store.Bytes, s.Store.Refused)
				if own := limits.Published > 0; (s.Store.Refused > 0) == own || s.Store.Servers != 1 || s.Store.Evicted != 0 {
					t.Errorf("%+v", s.Store)
				}
			})
		})
	}
}

// A batch that exceeds a limit fails with a LimitError, without waiting for a timeout.
func TestLimitFailsBatchQuickly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 2, tapestry.WithLimits(tapestry.Limits{PointersPerNode: 100}))
		all := nodetest.GUIDs(400)
		began := time.Now()
		r, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(all))
		var limit *tapestry.LimitError
		if !errors.As(err, &limit) || r.Placed < 1 || r.Placed+len(r.Failed) != len(all) {
			t.Fatalf("%d placed, %d failed: %v", r.Placed, len(r.Failed), err)
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("%d placed of %d in %v", r.Placed, len(all), took)
		}
	})
}

// A node keeps at most ServersPerGUID servers of an object, and counts those that it refuses or
// evicts.
func TestLimitOfServersPerGUID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 5, tapestry.WithLimits(tapestry.Limits{ServersPerGUID: 2}))
		g := nodetest.GUIDs(1)[0]
		refused, evicted := uint64(0), uint64(0)
		for _, n := range nodes {
			if err := n.PublishObject(t.Context(), g, app); err != nil && !errors.Is(err, tapestry.ErrLimit) {
				t.Error(err)
			}
		}
		for _, n := range nodes {
			s := n.Status().Store
			refused += s.Refused
			evicted += s.Evicted
			if s.Servers > 3 { // the limit of two, plus the node itself
				t.Errorf("%d servers of one object", s.Servers)
			}
		}
		if refused+evicted == 0 {
			t.Error("five servers with a limit of two, but none was refused or evicted")
		}
		t.Logf("%d refused, %d evicted", refused, evicted)
	})
}

// A delegated provider that exceeds the per-server pointer limit gets ErrLimit quickly. The call
// aborts and does not send the remaining objects.
func TestLimitAbortsDelegatedPublish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, count = 1000, 12_000
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 10 * time.Millisecond }}).Hosts(3, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		nodes := nodetest.Overlay(t, hosts, func(int) []tapestry.Option {
			return []tapestry.Option{tapestry.WithDatastore(nodetest.NewDisk()), tapestry.WithDelegations(), tapestry.WithLimits(tapestry.Limits{PointersPerNode: limit})}
		})
		guest, err := nodes[2].Delegate(p2ptest.Key(3, 1).GetPublic())
		check(t, err)
		began := time.Now()
		err = guest.Publish(t.Context(), nodetest.NamedGUIDs("guest", count))
		missing, _ := guest.Missing()
		if took := time.Since(began); !errors.Is(err, tapestry.ErrLimit) || missing < count/2 || took > 5*time.Second {
			t.Errorf("%d missing after %v: %v", missing, took, err)
		}
	})
}

func TestLimitAbortsPublishObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, count = 1000, 12_000 // enough for two concurrent batches
		d := nodetest.NewDisk()
		_, first, _ := nodetest.WithDisk(t, 3, d, tapestry.WithLimits(tapestry.Limits{PointersPerNode: limit}))
		all := nodetest.GUIDs(count)
		began := time.Now()
		if r, err := first.PublishObjects(t.Context(), app, slices.Values(all[:limit])); err != nil || r.Placed != limit {
			t.Fatalf("%d placed: %v", r.Placed, err)
		}
		r, err := first.PublishObjects(t.Context(), app, slices.Values(all[limit:]))
		took := time.Since(began)
		t.Logf("%d placed, %d messages, %d bytes in %v: %v", r.Placed, r.Messages, r.Bytes, took, err)
		if !errors.Is(err, tapestry.ErrLimit) || !strings.Contains(err.Error(), "pointers of one server") {
			t.Errorf("%v", err)
		}
		if r.Placed+len(r.Failed)+r.More != count-limit || took > 10*time.Second || r.Bytes > 10_000_000 {
			t.Errorf("%d placed, %d failed and %d more, %d bytes, after %v", r.Placed, len(r.Failed), r.More, r.Bytes, took)
		}
		if s, kept := first.Status(), d.Records(t); s.Published != limit+r.Placed || len(kept) != s.Published {
			t.Errorf("%d are published, %d journaled", s.Published, len(kept))
		}
	})
}

// Nodes keep only one server per object. After that server crashes, its pointers must not block the
// pointers of a new server.
func TestLimitOfServersIgnoresDeadServers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		nodes := nodetest.Greeters(t, net.Hosts(8), tapestry.WithLimits(tapestry.Limits{ServersPerGUID: 1}))
		all := nodetest.GUIDs(20)
		publish := func(n *tapestry.Node) {
			for _, g := range all {
				check(t, n.PublishObject(t.Context(), g, "greeter"))
			}
		}
		publish(nodes[1])
		net.Crash(1)
		time.Sleep(45 * time.Second)
		publish(nodes[2])
		for i, n := range nodes {
			if s := n.Status().Store; s.Refused > 0 {
				t.Errorf("host %d has refused %d pointers", i, s.Refused)
			}
		}
		for i, g := range all {
			if d, err := nodes[3+i%5].RouteToObject(t.Context(), g, "greeter", nil); err != nil || d.Replica.ID != nodes[2].ID() {
				t.Errorf("object %d: %v answers, %v", i, d.Replica.ID, err)
			}
		}
	})
}

// flooder is a malicious peer that invents servers and deposits their pointers at one node.
type flooder struct {
	t     *testing.T
	to    network.Stream
	chain *lease.Chain
	made  int
}

// newFlooder opens a link from a host without a node to the node on the host to.
func newFlooder(t *testing.T, from, to host.Host) *flooder {
	t.Helper()
	f := &flooder{t: t, chain: lease.New([4]uint64{1, 2, 3, 4})}
	check(t, from.Connect(t.Context(), *host.InfoFromHost(to)))
	s, err := from.NewStream(t.Context(), to.ID(), p2p.Protocol("default"))
	check(t, err)
	f.to = s
	key := from.Peerstore().PrivKey(from.ID())
	f.send(&wire.Hello{Version: 1, Features: uint64(wire.Features), Network: "default", Record: f.node(key)})
	return f
}

func (f *flooder) send(m wire.Message) {
	f.t.Helper()
	frame, err := wire.AppendFrame(nil, m)
	if err == nil {
		_, err = f.to.Write(frame)
	}
	check(f.t, err)
}

// payload is a marshaled record, in the form that libp2p's record.Seal requires.
type payload struct {
	kind  wire.RecordKind
	bytes []byte
}

func (*payload) Domain() string                   { return wire.Domain }
func (p *payload) Codec() []byte                  { return []byte(p.kind) }
func (p *payload) MarshalRecord() ([]byte, error) { return p.bytes, nil }
func (p *payload) UnmarshalRecord([]byte) error   { return errors.New("unmarshaling is not supported") }

func (f *flooder) seal(key crypto.PrivKey, kind wire.RecordKind, m proto.Message) *wire.SignedRecord {
	f.t.Helper()
	b, err := proto.Marshal(m)
	check(f.t, err)
	envelope, err := record.Seal(&payload{kind, b}, key)
	check(f.t, err)
	raw, err := envelope.Marshal()
	check(f.t, err)
	signed := new(wire.SignedRecord)
	check(f.t, proto.Unmarshal(raw, signed))
	return signed
}

func (f *flooder) node(key crypto.PrivKey) *wire.SignedRecord {
	f.t.Helper()
	p, err := peer.IDFromPrivateKey(key)
	check(f.t, err)
	anchor := f.chain.Anchor()
	return f.seal(key, wire.NodeKind, &wire.NodeRecord{
		Network: "default", Peer: []byte(p), Generation: 1, Version: 1, Lease: anchor[:],
	})
}

// deposit sends pointers from count invented servers. Half of them point to new objects, and the
// other half to the object other.
func (f *flooder) deposit(count int, other tapestry.GUID) {
	f.t.Helper()
	token := f.chain.Token(0)
	for range count {
		f.made++
		key, public, err := crypto.GenerateEd25519Key(rand.Reader)
		check(f.t, err)
		p, err := peer.IDFromPublicKey(public)
		check(f.t, err)
		server := tapestry.NodeIDFromPeer(p)
		g := tapestry.GUIDFromBytes(binary.BigEndian.AppendUint64(nil, uint64(f.made)))
		if f.made%2 == 0 {
			g = other
		}
		f.send(&wire.Deposit{
			Server: f.node(key), Copy: wire.Copy_COPY_PATH, Pulse: &wire.Pulse{Token: token[:]},
			Laid: []*wire.Laid{{
				Pointer: f.seal(key, wire.BatchKind, &wire.BatchRecord{
					Network: "default", Guid: g[:], App: string(app), Server: server[:], Generation: 1, Counter: 1, TtlS: 3600,
				}),
				Roots: 4, LeftS: 3600,
			}},
		})
	}
}

// liveHeapBytes runs the garbage collector and returns the size of the live heap.
func liveHeapBytes() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// A peer floods a node with validly signed pointers of invented servers. It may fill only its own
// share of the store: existing pointers stay, new pointers of honest nodes are accepted, and the
// store stops growing.
func TestPointerFloodEvictsNoHonestPointers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, servers = 400, 16
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := net.Hosts(3, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		limits := tapestry.WithLimits(tapestry.Limits{Pointers: limit, ServersPerGUID: servers})
		honest := nodetest.Start(t, hosts[0], limits)
		victim := nodetest.Start(t, hosts[1], limits, tapestry.WithSeeds(nodetest.Seeds(hosts[0])))
		time.Sleep(nodetest.SettleTime)
		all := nodetest.GUIDs(80)
		before, during := all[:40], all[40:]
		check(t, nodetest.ErrorOf(honest.PublishObjects(t.Context(), app, slices.Values(before))))
		f := newFlooder(t, hosts[2], hosts[1])
		size := 0
		for round := range 4 {
			f.deposit(1000, before[0])
			time.Sleep(5 * time.Second)
			if r, err := honest.PublishObjects(t.Context(), app, slices.Values(during[10*round:10*round+10])); err != nil {
				t.Errorf("round %d: %d placed: %v", round, r.Placed, err)
			}
			s := victim.Status()
			kept := liveHeapBytes()
			t.Logf("%d invented servers: %d pointers of %d servers, %d bytes, refused %v, %d evicted, heap %d kB",
				f.made, s.Pointers, s.Store.Servers, s.Store.Bytes, s.Store.RefusedFor, s.Store.Evicted, kept>>10)
			if s.Pointers > limit {
				t.Errorf("%d pointers", s.Pointers)
			}
			if round > 0 && s.Store.Bytes > size+size/2 {
				t.Errorf("the store has grown from %d to %d bytes", size, s.Store.Bytes)
			}
			size = max(size, s.Store.Bytes)
		}
		if s := victim.Status().Store; s.RefusedFor["pointers brought by one peer"] < 1000 {
			t.Errorf("refused: %v", s.RefusedFor)
		}
		found := 0
		for i, g := range all {
			ids, err := nodetest.Replicas(t, victim, g, tapestry.All())
			if i == 0 && errors.Is(err, tapestry.ErrIncomplete) { // The flood has filled its list.
				err = nil
			}
			if err != nil || !slices.Contains(ids, honest.ID()) {
				t.Errorf("object %d: %d servers, %v", i, len(ids), err)
				continue
			}
			found++
		}
		t.Logf("%d of %d objects of others are found", found, len(all))
	})
}
