package content_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// paper is an overlay without nodes. Its servers are in the order of their distance, and answer as
// the test demands.
type paper struct {
	servers []*server
	asked   []tapestry.ID
	gone    int  // this many messages get no reply at first, and no stream opens until then
	forgets bool // after that, its servers are gone
}

type server struct {
	content.Server
	lie      func(reply []byte) []byte // changes the reply; nil: the reply is right
	cut      int                       // its streams break after this many bytes; 0: they do not
	noChunks bool                      // it lacks package transfer
}

func (s *server) replica() tapestry.Replica {
	return tapestry.Replica{ID: s.Node, Peer: peer.AddrInfo{ID: peer.ID(s.Node[:1])}}
}

func (p *paper) find(without []tapestry.ID) *server {
	for _, s := range p.servers {
		if !slices.Contains(without, s.Node) {
			return s
		}
	}
	return nil
}

func (p *paper) deliver(ctx context.Context, s *server, payload []byte, _ ...tapestry.SendOption) (tapestry.Delivery, error) {
	p.asked = append(p.asked, s.Node)
	d := tapestry.Delivery{Replica: s.replica(), Hops: 1}
	reply, err := s.Deliver(ctx, tapestry.Message{Payload: payload})
	if err != nil {
		return d, tapestry.HandlerError(err.Error())
	}
	if d.Reply = reply; s.lie != nil {
		d.Reply = s.lie(bytes.Clone(reply))
	}
	return d, nil
}

func (p *paper) RouteToObject(ctx context.Context, _ tapestry.GUID, _ tapestry.AppID, payload []byte, _ ...tapestry.SendOption) (tapestry.Delivery, error) {
	if p.gone > 0 {
		p.gone--
		return tapestry.Delivery{}, tapestry.ErrMaybeDelivered
	}
	if len(p.servers) == 0 || p.forgets {
		return tapestry.Delivery{}, tapestry.ErrNotFound
	}
	return p.deliver(ctx, p.servers[0], payload)
}

func (p *paper) RouteToNode(ctx context.Context, id tapestry.ID, _ tapestry.AppID, payload []byte, _ tapestry.Exact) (tapestry.Delivery, error) {
	for _, s := range p.servers {
		if s.Node == id {
			return p.deliver(ctx, s, payload)
		}
	}
	return tapestry.Delivery{}, tapestry.ErrNoRoute
}

// LocateObject cannot read its options, so it leaves out the servers that were asked by ID before.
// These are the ones that a fetch wants to leave out.
func (p *paper) LocateObject(context.Context, tapestry.GUID, tapestry.AppID, ...tapestry.LocateOption) iter.Seq2[tapestry.Replica, error] {
	return func(yield func(tapestry.Replica, error) bool) {
		s := p.find(p.asked)
		if s == nil {
			yield(tapestry.Replica{}, tapestry.ErrNotFound)
			return
		}
		yield(s.replica(), nil)
	}
}

func (p *paper) OpenStreamTo(ctx context.Context, node peer.AddrInfo, g tapestry.GUID, _ tapestry.AppID) (network.Stream, error) {
	s := p.servers[node.ID[0]-1]
	switch {
	case p.gone > 0:
		return nil, tapestry.ErrNoRoute
	case s.noChunks:
		return nil, transfer.ErrUnsupported
	}
	here, there := net.Pipe()
	go transfer.Server{Store: s.Shelf}.Stream(context.WithoutCancel(ctx), g, &pipe{conn: there, cut: s.cut})
	return &pipe{conn: here}, nil
}

// pipe is one end of a stream.
type pipe struct {
	network.Stream
	conn net.Conn
	cut  int
}

func (p *pipe) SetReadDeadline(t time.Time) error  { return p.conn.SetReadDeadline(t) }
func (p *pipe) SetWriteDeadline(t time.Time) error { return p.conn.SetWriteDeadline(t) }
func (p *pipe) Read(b []byte) (int, error)         { return p.conn.Read(b) }
func (p *pipe) Close() error                       { return p.conn.Close() }
func (p *pipe) Reset() error                       { return p.conn.Close() }

func (p *pipe) Write(b []byte) (int, error) {
	if p.cut > 0 {
		n, _ := p.conn.Write(b[:min(p.cut, len(b))])
		p.conn.Close()
		return n, io.ErrClosedPipe
	}
	return p.conn.Write(b)
}

// memory is a sink that keeps the bytes.
type memory struct{ bytes.Buffer }

func (*memory) Checkpoint() transfer.Checkpoint { return transfer.Checkpoint{} }
func (*memory) Configure(*transfer.Download)    {}
func (*memory) Expect(int64)                    {}
func (*memory) Received(int)                    {}

func (m *memory) WriteChunk(c transfer.Chunk) error {
	m.Write(make([]byte, int(c.Size)-m.Len()))
	copy(m.Bytes()[c.Offset:], c.Data)
	return nil
}

// serving returns an overlay in which servers 1 to count have one file, and the file's GUID.
func serving(t *testing.T, data string, count int) (*paper, tapestry.GUID) {
	t.Helper()
	files := fstest.MapFS{"file": {Data: []byte(data)}}
	item, err := content.Hash(files, "file")
	if err != nil {
		t.Fatal(err)
	}
	p := new(paper)
	for i := range count {
		shelf := new(content.Shelf)
		shelf.Put(item)
		p.servers = append(p.servers, &server{Node: tapestry.ID{byte(i + 1)}, Shelf: shelf})
	}
	return p, item.GUID
}

var sizes = map[string]string{
	"empty":  "",
	"small":  "hello",
	"border": strings.Repeat("x", 4096),
	"above":  strings.Repeat("x", 4097),
	"large":  strings.Repeat("0123456789", 100_000),
}

func TestFilesOfAnySizeArriveWhole(t *testing.T) {
	for name, data := range sizes {
		t.Run(name, func(t *testing.T) {
			p, g := serving(t, data, 2)
			var got memory
			f, err := content.Fetch(t.Context(), p, g, &got)
			if err != nil || got.String() != data {
				t.Fatalf("got %d bytes of %d, %v", got.Len(), len(data), err)
			}
			if streamed := len(data) > 4096; f.Streamed != streamed || f.Size != int64(len(data)) || f.Attempts != 1 {
				t.Errorf("%+v, want streamed %v", f, streamed)
			}
			if g != tapestry.GUIDFromBytes([]byte(data)) {
				t.Errorf("the GUID %s is not that of the bytes", g)
			}
		})
	}
}

func TestAServerThatFailsIsLeftForTheNext(t *testing.T) {
	wrong := func(b []byte) []byte { b[len(b)-1] ^= 1; return b }
	for name, test := range map[string]struct {
		data  string
		spoil func(*server)
		tries int // Package transfer changes servers within one attempt.
	}{
		"wrong bytes":  {"hello", func(s *server) { s.lie = wrong }, 2},
		"empty reply":  {"hello", func(s *server) { s.lie = func([]byte) []byte { return nil } }, 2},
		"unknown kind": {"hello", func(s *server) { s.lie = func([]byte) []byte { return []byte{9} } }, 2},
		"no chunks": {sizes["large"], func(s *server) {
			s.lie = func([]byte) []byte { return []byte{1} }
			s.noChunks = true
		}, 1},
		"broken stream": {sizes["large"], func(s *server) { s.cut = 1000 }, 1},
		"file gone":     {"hello", func(s *server) { s.Shelf = new(content.Shelf) }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, g := serving(t, test.data, 2)
				test.spoil(p.servers[0])
				var got memory
				f, err := content.Fetch(t.Context(), p, g, &got)
				if err != nil || got.String() != test.data {
					t.Fatalf("got %d bytes of %d, %v", got.Len(), len(test.data), err)
				}
				if f.From.ID != p.servers[1].Node || f.Attempts != test.tries {
					t.Errorf("from %s at attempt %d", f.From.ID, f.Attempts)
				}
			})
		})
	}
}

func TestFetchingGivesUpWhenNobodyIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, g := serving(t, "hello", 3)
		for _, s := range p.servers {
			s.lie = func([]byte) []byte { return []byte("\x00other") }
		}
		_, err := content.Fetch(t.Context(), p, g, new(memory))
		if err == nil || !strings.Contains(err.Error(), "the bytes do not have the hash asked for") {
			t.Fatalf("wrong bytes were taken, or not blamed: %v", err)
		}
		if len(p.asked) != 3 {
			t.Errorf("asked %d servers of 3", len(p.asked))
		}
	})
}

func TestAServerSaysWhyItServesNoMore(t *testing.T) {
	for name, test := range map[string]struct {
		now  *fstest.MapFile
		want string
	}{
		"changed": {&fstest.MapFile{Data: []byte("other")}, "the file has changed since it was published"},
		"gone":    {nil, "the file cannot be read there: file does not exist"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				files := fstest.MapFS{"secret/path": {Data: []byte("one")}}
				item, err := content.Hash(files, "secret/path")
				if err != nil {
					t.Fatal(err)
				}
				shelf := new(content.Shelf)
				shelf.Put(item)
				if delete(files, "secret/path"); test.now != nil {
					files["secret/path"] = test.now
				}
				p := &paper{servers: []*server{{Node: tapestry.ID{1}, Shelf: shelf}}}
				_, err = content.Fetch(t.Context(), p, item.GUID, new(memory))
				if err == nil || !strings.HasSuffix(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
					t.Errorf("%v, want %s", err, test.want)
				}
			})
		})
	}
}

func TestALostReplyIsAskedForAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, g := serving(t, "hello", 1)
		p.gone = 3
		f, err := content.Fetch(t.Context(), p, g, new(memory))
		if err != nil || f.Attempts != 4 {
			t.Errorf("attempt %d: %v", f.Attempts, err)
		}
	})
}

// dead is an overlay that still names a server that has died.
type dead struct{ *paper }

func (dead) OpenStreamTo(context.Context, peer.AddrInfo, tapestry.GUID, tapestry.AppID) (network.Stream, error) {
	return nil, tapestry.ErrNoRoute
}

func (d dead) RouteToNode(ctx context.Context, id tapestry.ID, app tapestry.AppID, payload []byte, exact tapestry.Exact) (tapestry.Delivery, error) {
	if d.forgets && len(d.asked) == 0 { // The server dies after the first probe.
		return d.paper.RouteToNode(ctx, id, app, payload, exact)
	}
	return tapestry.Delivery{}, tapestry.ErrMaybeDelivered
}

func TestAServerThatDiedIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, attempts := range []int{1, 1 << 30} { // the overlay drops the dead server after this many attempts
			p, g := serving(t, "hello", 1)
			server := p.servers[0].Node
			n := dead{p}
			p.gone = attempts
			if attempts == 1 {
				n.paper = &paper{servers: p.servers, gone: 1, forgets: true}
			}
			_, err := content.Fetch(t.Context(), n, g, new(memory))
			if !errors.As(err, new(*content.SilentError)) || !strings.Contains(err.Error(), "its only server, "+server.String()+", does not answer") {
				t.Errorf("%v", err)
			}
		}
	})
}

func TestAnAbsentFileIsNotAskedForAgain(t *testing.T) {
	f, err := content.Fetch(t.Context(), new(paper), tapestry.GUID{}, new(memory))
	if !errors.Is(err, tapestry.ErrNotFound) || f.Attempts != 1 {
		t.Errorf("attempt %d: %v", f.Attempts, err)
	}
}

func TestFetchingEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, g := serving(t, "hello", 1)
		p.gone = 1 << 30
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := content.Fetch(ctx, p, g, new(memory)); err == nil {
			t.Error("no error")
		}
	})
}

// full is a sink without room.
type full struct{ memory }

func (*full) Write([]byte) (int, error)       { return 0, errors.New("disk full") }
func (*full) WriteChunk(transfer.Chunk) error { return errors.New("disk full") }

func TestAFullDiskIsNobodyElsesFault(t *testing.T) {
	for _, size := range []string{"small", "large"} {
		p, g := serving(t, sizes[size], 3)
		f, err := content.Fetch(t.Context(), p, g, new(full))
		if err == nil || f.Attempts != 1 || !strings.Contains(err.Error(), "disk full") {
			t.Errorf("%s: attempt %d: %v", size, f.Attempts, err)
		}
	}
}

func TestMessagesForPeopleAreShownAndAnswered(t *testing.T) {
	var shown []string
	s := content.Server{Node: tapestry.ID{7}, Shelf: new(content.Shelf), Show: func(m tapestry.Message) {
		shown = append(shown, string(m.Payload))
	}}
	for _, text := range []string{"hello", "get", "get me out"} {
		reply, err := s.Deliver(t.Context(), tapestry.Message{Payload: []byte(text)})
		if err != nil || !strings.Contains(string(reply), s.Node.String()) {
			t.Errorf("%q: reply %q, %v", text, reply, err)
		}
	}
	if len(shown) != 3 {
		t.Errorf("shown: %q", shown)
	}
}

func TestAFolderIsHashedWholeAndOnce(t *testing.T) {
	files := fstest.MapFS{"a/1": {Data: []byte("one")}, "a/b/2": {Data: []byte("two")}, "same": {Data: []byte("one")}, "empty": {}}
	items, err := content.HashAll(files)
	if err != nil || len(items) != 3 {
		t.Fatalf("%d items, %v", len(items), err)
	}
	for _, item := range items {
		if want := tapestry.GUIDFromBytes(files[item.Name].Data); item.GUID != want {
			t.Errorf("%s: %s, want %s", item.Name, item.GUID, want)
		}
	}
}

func TestAFileThatChangedIsNotServed(t *testing.T) {
	files := fstest.MapFS{"file": {Data: []byte("one")}}
	item, err := content.Hash(files, "file")
	if err != nil {
		t.Fatal(err)
	}
	files["file"] = &fstest.MapFile{Data: []byte("other")}
	if f, err := item.Open(t.Context()); err == nil {
		f.Close()
		t.Error("a changed file was opened")
	}
}

func TestAnObjectIsServedFromAnyFileThatHasItsBytes(t *testing.T) {
	files := fstest.MapFS{"a": {Data: []byte("one")}, "b": {Data: []byte("one")}, "c": {Data: []byte("one")}}
	shelf := new(content.Shelf)
	var g tapestry.GUID
	for _, name := range []string{"a", "b", "c", "a"} {
		item, err := content.Hash(files, name)
		if err != nil {
			t.Fatal(err)
		}
		shelf.Put(item)
		g = item.GUID
	}
	if n := len(shelf.Items()); n != 3 {
		t.Errorf("%d files on the shelf, want 3", n)
	}
	delete(files, "a")
	files["c"] = &fstest.MapFile{Data: []byte("other")}
	var got memory
	if size, err := shelf.CopyTo(t.Context(), g, &got); err != nil || size != 3 || got.String() != "one" {
		t.Errorf("%d bytes %q, %v", size, got.String(), err)
	}
	delete(files, "b")
	if _, err := shelf.CopyTo(t.Context(), g, &got); err == nil || !shelf.Has(g) {
		t.Errorf("nothing to serve: %v, on the shelf: %v", err, shelf.Has(g))
	}
}

func TestAFileWhoseTimeAloneHasChangedIsServed(t *testing.T) {
	files := fstest.MapFS{"file": {Data: []byte("one")}}
	item, err := content.Hash(files, "file")
	if err != nil {
		t.Fatal(err)
	}
	for at, test := range []struct {
		data string
		want bool
	}{{"one", true}, {"two", false}, {"one", true}} {
		files["file"] = &fstest.MapFile{Data: []byte(test.data), ModTime: time.Unix(int64(at+1), 0)}
		for range 2 { // the first time the file is hashed, the second time the result is known
			f, err := item.Open(t.Context())
			if err == nil {
				f.Close()
			}
			if got := err == nil; got != test.want || (item.Check() == nil) != test.want {
				t.Errorf("%d, %q: %v, %v", at, test.data, err, item.Check())
			}
		}
	}
}

// slow has files that cannot be read until gate is closed.
type slow struct {
	fstest.MapFS
	gate chan struct{}
}

type slowFile struct {
	fs.File
	gate chan struct{}
}

func (s slow) Open(name string) (fs.File, error) {
	f, err := s.MapFS.Open(name)
	return slowFile{f, s.gate}, err
}

func (f slowFile) Read(b []byte) (int, error) {
	<-f.gate
	return f.File.Read(b)
}

// Hashing a large file takes longer than the first client waits. It must go on without that
// client, or no client would ever get the file.
func TestHashingAgainGoesOnWhenItsAskerHasGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := slow{fstest.MapFS{"file": {Data: []byte("one")}}, make(chan struct{})}
		item := content.Restored(files, content.Item{GUID: tapestry.GUIDFromBytes([]byte("one")), Name: "file", Size: 3}, time.Unix(1, 0))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := item.Open(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v", err)
		}
		close(files.gate)
		synctest.Wait()
		if !item.Changed().IsZero() { // zero is the file's own time, which the item has after hashing
			t.Error("nobody went on")
		}
		f, err := item.Open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
	})
}
