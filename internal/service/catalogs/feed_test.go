package catalogs

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// scriptedMember is a Node without a core, whose only member replies as told.
type scriptedMember struct {
	Node
	reply   func(*wire.CatalogUpdate) *wire.CatalogReply // nil resets the stream
	updates atomic.Int64
}

func (*scriptedMember) StepCatalogs(func(node.Catalogs)) {}
func (*scriptedMember) Record() *wire.SignedRecord       { return new(wire.SignedRecord) }
func (*scriptedMember) CountPointerTraffic(int)          {}

func (*scriptedMember) Verify(context.Context, *wire.SignedRecord) error {
	return errors.ErrUnsupported
}

func (m *scriptedMember) OpenNeighborSession(context.Context, idspace.ID, string) (network.Stream, error) {
	if m.updates.Add(1) > 10_000 {
		return nil, errors.New("too many updates") // Lets the clock advance.
	}
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		u, err := read(pipe{conn: far}, new(wire.CatalogUpdate), wire.MaxCatalogUpdate, time.Minute, func() {})
		if err != nil {
			return
		}
		if reply := m.reply(u); reply != nil {
			_, _ = write(pipe{conn: far}, reply)
		}
	}()
	return pipe{conn: near}, nil
}

type pipe struct {
	network.Stream
	conn net.Conn
}

func (p pipe) Read(b []byte) (int, error)         { return p.conn.Read(b) }
func (p pipe) Write(b []byte) (int, error)        { return p.conn.Write(b) }
func (p pipe) Reset() error                       { return p.conn.Close() }
func (p pipe) SetReadDeadline(t time.Time) error  { return p.conn.SetReadDeadline(t) }
func (p pipe) SetWriteDeadline(t time.Time) error { return p.conn.SetWriteDeadline(t) }

// setCatalog gives s a catalog with the given number of segments.
func setCatalog(t *testing.T, s *Service, segments int) {
	objects, err := batch.BuildWhole(idspace.Hex, []idspace.ID{{1}, {2}})
	if err != nil {
		t.Fatal(err)
	}
	v := &view{Overlay: node.Overlay{Members: map[idspace.ID]uint64{{9}: 1}, Joined: true, Small: true}, ids: map[catalog.ID]bool{}}
	for id := range catalog.ID(segments) {
		v.ids[id] = true
		v.segments = append(v.segments, segment{Contents: catalog.Contents{List: catalog.List{ID: id, Objects: objects}}, header: new(wire.SignedRecord), version: 1})
	}
	s.mu.Lock()
	v.version, s.view = s.view.version+1, v
	s.mu.Unlock()
	s.refresh()
}

func idsOf(u *wire.CatalogUpdate) (ids []uint64) {
	for _, seg := range u.Segments {
		ids = append(ids, seg.Id)
	}
	return ids
}

func TestLyingMemberCausesNoBusyLoop(t *testing.T) {
	for name, reply := range map[string]func(*wire.CatalogUpdate) *wire.CatalogReply{
		"forgets the session": func(u *wire.CatalogUpdate) *wire.CatalogReply {
			return &wire.CatalogReply{UnknownSession: !u.First, Missing: idsOf(u)}
		},
		"never has a list":   func(u *wire.CatalogUpdate) *wire.CatalogReply { return &wire.CatalogReply{Missing: idsOf(u)} },
		"refuses everything": func(u *wire.CatalogUpdate) *wire.CatalogReply { return &wire.CatalogReply{Refused: idsOf(u)} },
		"resets":             func(*wire.CatalogUpdate) *wire.CatalogReply { return nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &scriptedMember{reply: reply}
			s := New(m)
			defer s.Stop()
			setCatalog(t, s, 10)
			time.Sleep(10*time.Minute + 10*time.Second)
			if n := m.updates.Load(); n > 300 || len(s.Warnings()) != 1 {
				t.Errorf("a member that %s gets %d updates in ten minutes; warnings: %q", name, n, s.Warnings())
			}
		})
	}
}

// A feed that fails while the last segment is dropped must not count as failing forever.
func TestFeedRecoversWithEmptyCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var up atomic.Bool
		m := &scriptedMember{reply: func(*wire.CatalogUpdate) *wire.CatalogReply {
			return map[bool]*wire.CatalogReply{true: {}}[up.Load()]
		}}
		s := New(m)
		defer s.Stop()
		setCatalog(t, s, 1)
		time.Sleep(time.Minute)
		setCatalog(t, s, 0)
		up.Store(true)
		time.Sleep(time.Minute)
		settled := m.updates.Load()
		time.Sleep(time.Hour)
		if len(s.Warnings()) > 0 || m.updates.Load() != settled {
			t.Errorf("%d more updates, and warnings %q", m.updates.Load()-settled, s.Warnings())
		}
	})
}
