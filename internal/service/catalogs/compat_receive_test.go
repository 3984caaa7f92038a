package catalogs_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/frame"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/catalogs"
	"github.com/tapestry-dolr/tapestry/internal/service/stack"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// An oldServer sends updates to a member, as a server of release 0.3.0 does.
type oldServer struct {
	t      *testing.T
	node   *overlay.Node
	member *tapestry.Node
}

func withServer(t *testing.T, test func(*testing.T, *oldServer), opts ...tapestry.Option) {
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Overlay(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2), nodetest.OnlyAt(0, opts...))
		test(t, &oldServer{t, stack.Of(nodes[1]).Overlay, nodes[0]})
	})
}

func (s *oldServer) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// segment returns a signed segment with its list.
func (s *oldServer) segment(id uint64, guids []idspace.ID) *wire.CatalogSegment {
	list, err := batch.BuildWhole(idspace.Hex, guids)
	s.check(err)
	roots, err := batch.Roots(idspace.Hex, list, 1)
	s.check(err)
	self, err := s.node.P2P.Record().Node()
	s.check(err)
	payload, err := proto.Marshal(&wire.BatchRecord{
		Network: s.node.Network, App: string(nodetest.App), Server: s.node.Self[:],
		Generation: self.Generation, Counter: id, LifeS: 3600, Count: uint32(len(guids)), Roots: roots,
	})
	s.check(err)
	header, err := records.Sign(wire.BatchKind, payload, s.node.Host.Key())
	s.check(err)
	return &wire.CatalogSegment{Id: id, Header: header, LeftS: 3600, List: list.Packed()}
}

// update returns the first update of a session.
func (s *oldServer) update(segments ...*wire.CatalogSegment) *wire.CatalogUpdate {
	return &wire.CatalogUpdate{Server: s.node.P2P.Record(), Session: 1, First: true, Listed: true, Segments: segments}
}

func (s *oldServer) open() network.Stream {
	stream, err := s.node.P2P.StreamDialer.OpenSession(s.t.Context(), *host.InfoFromHost(s.member.Host()), catalogs.App, idspace.ID{})
	s.check(err)
	s.t.Cleanup(func() { stream.Reset() })
	return stream
}

func (s *oldServer) send(u *wire.CatalogUpdate) (*wire.CatalogReply, error) {
	packed, err := frame.Marshal(u)
	s.check(err)
	stream := s.open()
	if _, err := stream.Write(packed); err != nil {
		return nil, err
	}
	size, err := frame.ReadSize(stream, wire.MaxCatalogUpdate)
	if err != nil {
		return nil, err
	}
	packed = make([]byte, size)
	if _, err := io.ReadFull(stream, packed); err != nil {
		return nil, err
	}
	return wire.Unpack(packed, new(wire.CatalogReply))
}

func (s *oldServer) expect(u *wire.CatalogUpdate, want *wire.CatalogReply) {
	s.t.Helper()
	if got, err := s.send(u); err != nil || !proto.Equal(got, want) {
		s.t.Fatalf("the reply is {%v}, %v; want {%v}", got, err, want)
	}
}

// expectHeld checks for how many of the objects the member has a pointer.
func (s *oldServer) expectHeld(guids []idspace.ID, want int) {
	s.t.Helper()
	held := 0
	stack.Of(s.member).Overlay.P2P.Inspect(func(core node.View) {
		for _, g := range guids {
			if live, _, _ := core.Servers(pointers.Key{GUID: g, App: string(nodetest.App)}); len(live) > 0 {
				held++
			}
		}
	})
	if held != want {
		s.t.Fatalf("the member has %d objects, want %d", held, want)
	}
}

func TestCatalogIsStoredUpdatedAndWithdrawn(t *testing.T) {
	withServer(t, func(t *testing.T, s *oldServer) {
		guids := nodetest.GUIDs(10)
		whole, offered := s.segment(7, guids), s.segment(7, guids)
		offered.List = nil
		s.expect(s.update(offered), &wire.CatalogReply{Missing: []uint64{7}})
		s.expectHeld(guids, 0)
		s.expect(s.update(whole), &wire.CatalogReply{})
		s.expectHeld(guids, 10)
		offered.Removed = []byte{0b101}
		s.expect(s.update(offered), &wire.CatalogReply{})
		s.expectHeld(guids, 8)
		s.expect(&wire.CatalogUpdate{Server: s.node.P2P.Record(), Session: 2, Withdrawn: true}, &wire.CatalogReply{UnknownSession: true})
		s.expectHeld(guids, 8)
		s.expect(&wire.CatalogUpdate{Server: s.node.P2P.Record(), Session: 1, Withdrawn: true}, &wire.CatalogReply{})
		s.expectHeld(guids, 0)
	})
}

func TestSegmentBeyondTheLimitIsRefusedAlone(t *testing.T) {
	withServer(t, func(t *testing.T, s *oldServer) {
		guids := nodetest.GUIDs(210)
		s.expect(s.update(s.segment(1, guids[10:]), s.segment(2, guids[:10])), &wire.CatalogReply{Refused: []uint64{1}})
		s.expectHeld(guids, 10)
	}, tapestry.WithLimits(tapestry.Limits{PointersPerNode: 100}))
}

func TestInvalidUpdateStoresNothing(t *testing.T) {
	corrupt := func(r *wire.SignedRecord) *wire.SignedRecord {
		r = proto.CloneOf(r)
		r.Signature[0]++
		return r
	}
	withServer(t, func(t *testing.T, s *oldServer) {
		guids := nodetest.GUIDs(20)
		for name, spoil := range map[string]func(*wire.CatalogUpdate){
			"signature of the node record": func(u *wire.CatalogUpdate) { u.Server = corrupt(u.Server) },
			"record of another node":       func(u *wire.CatalogUpdate) { u.Server = stack.Of(s.member).Overlay.P2P.Record() },
			"signature of the header":      func(u *wire.CatalogUpdate) { u.Segments[0].Header = corrupt(u.Segments[0].Header) },
			"header of another kind":       func(u *wire.CatalogUpdate) { u.Segments[0].Header = u.Server },
			"list of another header":       func(u *wire.CatalogUpdate) { u.Segments[0].List = s.segment(1, guids[10:]).List },
			"removal beyond the list":      func(u *wire.CatalogUpdate) { u.Segments[0].Removed = []byte{0, 0b100} },
		} {
			u := s.update(s.segment(1, guids[:10]))
			spoil(u)
			if reply, err := s.send(u); err == nil {
				t.Errorf("%s: the reply is {%v}", name, reply)
			}
			s.expectHeld(guids, 0)
		}
		s.expect(s.update(s.segment(1, guids[:10])), &wire.CatalogReply{})
		s.expectHeld(guids, 10)
	})
}

func TestStalledUpdateIsAborted(t *testing.T) {
	withServer(t, func(t *testing.T, s *oldServer) {
		packed, err := frame.Marshal(s.update())
		s.check(err)
		for _, superseded := range []bool{true, false} {
			stalled, began := s.open(), time.Now()
			s.check(nodetest.ErrorOf(stalled.Write(packed[:len(packed)-1])))
			time.Sleep(time.Second) // bubble: started by withServer
			want := 15 * time.Second
			if superseded {
				s.expect(s.update(), &wire.CatalogReply{})
				want = time.Second
			}
			_, err := io.ReadAll(stalled)
			if took := time.Since(began); err == nil || took.Truncate(time.Second) != want {
				t.Errorf("superseded: %v; after %v: %v; want a reset after %v", superseded, took, err, want)
			}
		}
	})
}
