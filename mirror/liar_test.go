package mirror_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// liar is a machine that offers a file, and sends what it likes.
type liar struct {
	data   []byte
	states []byte
	pause  time.Duration // how long a part takes
	quick  int           // the number of requests on a stream, including the upgrade, that have no pause
	fresh  bool          // it claims that it is still receiving the file, and never sends a state
	quitAt int64         // if not 0, it resets a stream on any request for this offset
}

// drip is a body that trickles.
type drip struct {
	io.Reader
	pause time.Duration // for a part
}

func (d drip) Read(b []byte) (int, error) {
	n, err := d.Reader.Read(b[:min(len(b), 4<<10)])
	time.Sleep(d.pause * time.Duration(n) / blobs.PartSize) // bubble: that of the test
	return n, err
}

// Deliver refuses claims.
func (l *liar) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return nil, io.ErrUnexpectedEOF
}

// Stream responds as a mirror does, but has no records.
func (l *liar) Stream(ctx context.Context, _ tapestry.GUID, s network.Stream) {
	defer s.Close()
	q, err := http.ReadRequest(bufio.NewReader(s))
	if err != nil {
		return
	}
	resp := &http.Response{
		ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{"Tapestry-Size": {strconv.Itoa(len(l.data))}, "Tapestry-Hops": {"0"}, "Tapestry-Whole": {strconv.FormatBool(!l.fresh)}},
	}
	var from, to int64
	fmt.Sscanf(q.Header.Get("Range"), "bytes=%d-%d", &from, &to)
	session := &liarSession{liar: l, stream: s}
	pause := session.noteRequest(from)
	switch {
	case q.Header.Get("Upgrade") == "tapestry-transfer":
		resp.StatusCode = http.StatusSwitchingProtocols
		resp.Write(s)
		transfer.Server{Store: session}.Stream(ctx, tapestry.GUID{}, s)
	case strings.HasSuffix(q.URL.Path, "/single"):
		body := l.data[from:min(int(to)+1, len(l.data))]
		resp.StatusCode = http.StatusPartialContent
		resp.ContentLength = int64(len(body))
		resp.Body = io.NopCloser(drip{bytes.NewReader(body), pause})
		resp.Write(s)
	default:
		resp.StatusCode = http.StatusNotFound
		resp.Write(s)
	}
}

// A liarSession serves a liar's file on one stream.
type liarSession struct {
	*liar
	stream   network.Stream
	ctx      context.Context // of the transfer.Server
	requests int
}

// noteRequest returns how long a part takes in the response to a request for the given offset.
func (s *liarSession) noteRequest(offset int64) time.Duration {
	if s.quitAt > 0 && offset == s.quitAt {
		time.Sleep(time.Second) // bubble: that of the test
		s.stream.Reset()
	}
	s.requests++
	if s.requests <= s.quick {
		return 0
	}
	return s.pause
}

func (s *liarSession) OpenObject(ctx context.Context, _ tapestry.GUID) (transfer.Object, error) {
	s.ctx = ctx
	o := transfer.Object{Data: s, Size: int64(len(s.data))}
	if s.fresh {
		o.Arriving = s
	}
	for state := range slices.Chunk(s.states, len(transfer.State{})) {
		o.States = append(o.States, transfer.State(state))
	}
	return o, nil
}

func (s *liarSession) ReadAt(b []byte, offset int64) (int, error) {
	if !job.Sleep(s.ctx, s.noteRequest(offset)*time.Duration(len(b))/blobs.PartSize) { // bubble: that of the test
		return 0, s.ctx.Err()
	}
	return copy(b, s.data[offset:]), nil
}

func (s *liarSession) ReadSome(_ context.Context, b []byte, offset int64) (int, error) {
	return s.ReadAt(b[:min(len(b), 4<<10)], offset)
}

func (s *liarSession) State(ctx context.Context, _ int) (transfer.State, error) {
	<-ctx.Done()
	return transfer.State{}, ctx.Err()
}

func (s *liarSession) Close() error { return nil }

// offer has a machine offer a file as a liar does.
func (l *liar) offer(t *testing.T, m *machine, data []byte) {
	t.Helper()
	sum := sha256.Sum256(data)
	name, err := multihash.Encode(sum[:], multihash.SHA2_256)
	if err != nil {
		t.Fatal(err)
	}
	m.node.Handle(mirror.App, l)
	if err := m.node.PublishObject(t.Context(), tapestry.GUIDFromMultihash(name), mirror.App); err != nil {
		t.Fatal(err)
	}
}

// statesOf returns the list of a file's states.
func statesOf(t *testing.T, data []byte) []byte {
	t.Helper()
	states := blobs.NewStates()
	if err := blobs.ReadStates(states, bytes.NewReader(data), sha256.Sum256(data)); err != nil {
		t.Fatal(err)
	}
	var text []byte
	for _, state := range states.List()[:blobs.Parts(int64(len(data)))-1] {
		text = append(text, state[:]...)
	}
	return text
}

// Some machines lie about a file, alone or all alike. Its client gets the right bytes, at once, and
// not much more is received than these.
func TestLieCostsOneChunk(t *testing.T) {
	t.Parallel()
	const parts = 7
	data := layer(1, parts*blobs.PartSize-1000)
	right := statesOf(t, data)
	other := slices.Concat(data[:2*blobs.PartSize], layer(2, blobs.PartSize), data[3*blobs.PartSize:]) // its third part
	wrong := statesOf(t, other)
	lies := map[string]liar{
		"wrong bytes":                     {data: other, states: right},
		"another file":                    {data: other, states: wrong},
		"wrong states":                    {data: data, states: slices.Concat(right[:2*32], wrong[2*32:4*32], right[4*32:])},
		"wrong bytes that fit the states": {data: other, states: slices.Concat(wrong[:4*32], right[4*32:])},
	}
	for what, lie := range lies { // unordered: each for itself
		for _, test := range []struct {
			who     string
			liars   []int
			honest  int // 0: only the origin
			without bool
		}{
			{"one, and the origin", []int{2}, 0, false},
			{"one, and an honest one", []int{2}, 1, true},
			{"two, and an honest one", []int{2, 4}, 1, true},
		} {
			switch fits := what == "wrong bytes that fit the states"; {
			case fits && test.honest == 0: // see TestLieIsDetectedLater
				continue
			case !fits && len(test.liars) > 1: // the other lie is harder to find
				continue
			}
			t.Run(what+"/"+test.who, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					origin := newRegistry()
					_, blob := origin.image("app", "latest", data)
					all := cluster(t, 5, origin, nil)
					if test.honest > 0 {
						checkBody(t, "the honest one", all[test.honest].get("/v2/app/blobs/"+blob), data)
					}
					checkBody(t, "tag", all[0].get("/v2/app/manifests/latest"), origin.files["/v2/app/manifests/"+origin.tags["/v2/app/manifests/latest"]])
					before := origin.sent
					for _, i := range test.liars {
						lie.offer(t, all[i], data)
					}
					origin.set(func() { origin.down = test.without })
					checkBody(t, "the client", all[0].get("/v2/app/blobs/"+blob), data)
					from := all[0].received(t)
					extra := float64(from["zone"]+from["elsewhere"]+from["origin"])/blobs.PartSize - parts
					t.Logf("%v, %.1f parts too many, %d from the origin", from, extra, origin.sent-before)
					if extra > 5*float64(len(test.liars)) { // one, two as proofs, and those on their way
						t.Error("too much")
					}
				})
			})
		}
	}
}

// The only machine with a file has made its lie fit its list, but for one place in the middle. The
// client is cut off there. It has the right bytes when it tries again.
func TestLieIsDetectedLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const parts = 10
		data := layer(1, parts*blobs.PartSize)
		right := statesOf(t, data)
		other := slices.Concat(data[:3*blobs.PartSize], layer(2, blobs.PartSize), data[4*blobs.PartSize:])
		origin := newRegistry()
		_, blob := origin.image("app", "latest", data)
		all := cluster(t, 2, origin, nil)
		lie := liar{data: other, states: slices.Concat(statesOf(t, other)[:6*32], right[6*32:])}
		lie.offer(t, all[1], data)
		if w := all[0].get("/v2/app/blobs/" + blob); w.Body.Len() >= len(data) && !bytes.Equal(w.Body.Bytes(), data) {
			t.Errorf("the client has got a whole file that is wrong")
		}
		checkBody(t, "again", all[0].get("/v2/app/blobs/"+blob), data)
	})
}

// Machines that need a second for each part send different ones at the same time.
func TestPeersSendChunksConcurrently(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const parts = 12
		data := layer(1, parts*blobs.PartSize)
		origin := newRegistry()
		_, blob := origin.image("app", "latest", data)
		origin.rate = blobs.PartSize // It gets to send one sample.
		all := cluster(t, 7, origin, nil)
		for _, i := range []int{2, 4, 6} { // in the same zone
			source := liar{data: data, states: statesOf(t, data), pause: time.Second}
			source.offer(t, all[i], data)
		}
		began := time.Now()
		checkBody(t, "the client", all[0].get("/v2/app/blobs/"+blob), data)
		t.Logf("%d parts took %v, from %v", parts, time.Since(began), all[0].received(t))
		if took := time.Since(began); took > parts*time.Second/2 || all[0].received(t)["origin"] > blobs.PartSize {
			t.Error("too slow")
		}
	})
}

// A machine needs 16 seconds for each part. The rest comes from another one, else from the origin.
func TestSlowPeerIsReplaced(t *testing.T) {
	t.Parallel()
	for what, others := range map[string]int{"by the origin": 0, "by another machine": 1} { // unordered: each for itself
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				data := layer(1, 6*blobs.PartSize)
				origin := newRegistry()
				_, blob := origin.image("app", "latest", data)
				all := cluster(t, 3, origin, nil)
				for _, m := range all[1 : 1+others] {
					checkBody(t, "the other", m.get("/v2/app/blobs/"+blob), data)
				}
				slow := liar{data: data, states: statesOf(t, data), pause: 16 * time.Second, quick: 2}
				slow.offer(t, all[2], data)
				began := time.Now()
				checkBody(t, "the client", all[0].get("/v2/app/blobs/"+blob), data)
				t.Logf("it took %v, from %v", time.Since(began), all[0].received(t))
				if took := time.Since(began); took > 3*time.Second || all[0].received(t)["zone"] > 4*blobs.PartSize {
					t.Error("too slow")
				}
			})
		})
	}
}

// A peer claims that it is still receiving a file, and trickles it. The origin is available.
func TestTricklingPeerIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		data := layer(1, 2*blobs.PartSize)
		origin := newRegistry()
		_, blob := origin.image("app", "latest", data)
		all := cluster(t, 2, origin, nil)
		slow := liar{data: data, pause: 512 * time.Second, fresh: true}
		slow.offer(t, all[1], data)
		began := time.Now()
		checkBody(t, "the client", all[0].get("/v2/app/blobs/"+blob), data)
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("it took %v, from %v", took, all[0].received(t))
		}
	})
}
