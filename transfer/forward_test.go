package transfer_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/transfer"
)

// memorySink is a Sink that checks the order of the calls.
type memorySink struct {
	t         *testing.T
	data      []byte // includes what has been rewound
	length    int
	states    []transfer.State
	size      int64
	firstByte time.Time
}

func (s *memorySink) SetSize(size int64, _ bool) error {
	s.size = size
	return nil
}

func (s *memorySink) Append(p []byte) error {
	if s.length+len(p) > min(int(s.size), (len(s.states)+1)*chunk) {
		s.t.Errorf("append of %d bytes at %d exceeds the chunk", len(p), s.length)
	}
	if s.firstByte.IsZero() {
		s.firstByte = time.Now()
	}
	s.data = append(s.data, make([]byte, max(s.length+len(p)-len(s.data), 0))...)
	s.length += copy(s.data[s.length:], p)
	return nil
}

func (s *memorySink) Commit(after transfer.State) error {
	if s.states = append(s.states, after); s.length != min(int(s.size), len(s.states)*chunk) {
		s.t.Errorf("commit of chunk %d after %d bytes", len(s.states)-1, s.length)
	}
	return nil
}

func (s *memorySink) Rewind(chunks int) error {
	s.states, s.length = s.states[:chunks], chunks*chunk
	return nil
}

func (s *memorySink) ReadAt(p []byte, off int64) (int, error) {
	return bytes.NewReader(s.data).ReadAt(p, off)
}

// arriving is an object whose byte at each offset becomes available at a given time.
type arriving struct {
	transfer.Object
	at func(offset int64) time.Time
}

func (a arriving) wait(ctx context.Context, offset int64) error {
	select {
	case <-time.After(time.Until(a.at(offset))): // bubble: the calling test's
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (a arriving) State(ctx context.Context, chunks int) (transfer.State, error) {
	return a.States[chunks-1], a.wait(ctx, int64(chunks)*chunk-1)
}

func (a arriving) ReadSome(ctx context.Context, p []byte, offset int64) (int, error) {
	if err := a.wait(ctx, offset); err != nil {
		return 0, err
	}
	n, _ := a.Data.ReadAt(p[:min(len(p), chunk/8)], offset)
	return n, nil
}

// arrivingAt returns o as an object that arrives at one chunk per interval.
func arrivingAt(o transfer.Object, interval time.Duration) transfer.Object {
	began := time.Now()
	o.Arriving = arriving{o, func(offset int64) time.Time { return began.Add(interval * time.Duration(offset) / chunk) }}
	return o
}

// A forwardRig downloads data from peers that each serve one object.
type forwardRig struct {
	transfer.Forward
	sink     *memorySink
	received atomic.Int64

	mu      sync.Mutex
	blamed  []int
	dropped []int
}

func newForwardRig(t *testing.T, data []byte, objects ...transfer.Object) *forwardRig {
	r := &forwardRig{sink: &memorySink{t: t}}
	r.Forward = transfer.Forward{Sum: sha256.Sum256(data), Size: int64(len(data)), Sink: r.sink}
	for i, o := range objects {
		r.Peers = append(r.Peers, transfer.Peer{
			Dial: func(context.Context, bool) (transfer.Conn, error) {
				client, server := net.Pipe()
				go func() {
					defer server.Close()
					transfer.Server{Store: always(o)}.ServeConn(t.Context(), server)
				}()
				return client, nil
			},
			Received: func(n int) { r.received.Add(int64(n)) },
			Failed: func(err error) {
				r.mu.Lock()
				defer r.mu.Unlock()
				if r.dropped = append(r.dropped, i); errors.Is(err, transfer.ErrCorrupt) {
					r.blamed = append(r.blamed, i)
				}
			},
		})
	}
	return r
}

// complete runs the download, and repeats it without the peers that have failed.
func (r *forwardRig) complete(t *testing.T, want []byte) {
	t.Helper()
	for all := r.Peers; ; {
		r.Peers, r.States = nil, r.sink.states
		for i, p := range all {
			if !slices.Contains(r.dropped, i) {
				r.Peers = append(r.Peers, p)
			}
		}
		before := len(r.dropped)
		err := r.Run(t.Context())
		if err == nil {
			break
		}
		if !errors.Is(err, transfer.ErrNoPeers) || len(r.dropped) == before {
			t.Fatalf("after dropping %v: %v", r.dropped, err)
		}
	}
	if got := r.sink.data[:r.sink.length]; !bytes.Equal(got, want) {
		t.Fatalf("got %d bytes, want %d others", len(got), len(want))
	}
}

func referenceOf(data []byte) func(context.Context, []byte, int64) error {
	return func(_ context.Context, p []byte, offset int64) error {
		copy(p, data[offset:])
		return nil
	}
}

func flip(data []byte, offset int) []byte {
	data = bytes.Clone(data)
	data[offset]++
	return data
}

func TestForwardSizes(t *testing.T) {
	for _, size := range []int{0, 1, chunk, chunk + 1, 2 * chunk, 3*chunk + 5} {
		synctest.Test(t, func(t *testing.T) {
			data := random(1, size)
			for _, o := range []transfer.Object{objectOf(data), arrivingAt(objectOf(data), time.Second)} {
				r := newForwardRig(t, data, o, o)
				if r.complete(t, data); r.received.Load() != int64(size) || len(r.dropped) > 0 {
					t.Errorf("received %d bytes for %d, and dropped %v", r.received.Load(), size, r.dropped)
				}
			}
		})
	}
}

// Liars mix the chunks and states of two objects. One honest peer in any position suffices and is
// never blamed, and no wrong chunk is committed.
func TestForwardWithOneHonestPeer(t *testing.T) {
	const chunks = 5
	data := random(1, chunks*chunk-1)
	honest, other := objectOf(data), objectOf(flip(data, chunk))
	liars := []transfer.Object{{Data: other.Data, Size: honest.Size, States: honest.States}}
	for n := 2; n < chunks; n++ {
		states := slices.Concat(other.States[:n], honest.States[n:])
		liars = append(liars, transfer.Object{Data: other.Data, Size: honest.Size, States: states},
			transfer.Object{Data: honest.Data, Size: honest.Size, States: states})
	}
	for seed := range uint64(24) {
		synctest.Test(t, func(t *testing.T) {
			rnd, at := rand.New(rand.NewPCG(seed, 0)), int(seed%3)
			objects := []transfer.Object{liars[int(seed)%len(liars)], liars[rnd.IntN(len(liars))]}
			r := newForwardRig(t, data, slices.Insert(objects, at, honest)...)
			r.Sink = checkedSink{r.sink, data}
			if r.complete(t, data); slices.Contains(r.dropped, at) || r.received.Load() > (chunks+6)*chunk {
				t.Errorf("seed %d: dropped %v, and received %d bytes", seed, r.dropped, r.received.Load())
			}
		})
	}
}

// checkedSink fails the test if a wrong byte is committed.
type checkedSink struct {
	*memorySink
	want []byte
}

func (s checkedSink) Commit(after transfer.State) error {
	if !bytes.HasPrefix(s.want, s.data[:s.length]) {
		s.t.Errorf("chunk %d is wrong", len(s.states))
	}
	return s.memorySink.Commit(after)
}

func TestForwardNeverCompletesWrongObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 4*chunk)
		honest, other := objectOf(data), objectOf(flip(data, 0))
		forged := transfer.Object{Data: other.Data, Size: other.Size, States: slices.Concat(other.States[:2], honest.States[2:])}
		for i, o := range []transfer.Object{other, forged, arrivingAt(other, 0), arrivingAt(forged, 0)} {
			r := newForwardRig(t, data, o)
			err := r.Run(t.Context())
			if !errors.Is(err, transfer.ErrNoPeers) || len(r.blamed) != 1 || len(r.sink.states) == 4 || r.sink.length != len(r.sink.states)*chunk {
				t.Errorf("liar %d: %d bytes in %d chunks, blamed %v: %v", i, r.sink.length, len(r.sink.states), r.blamed, err)
			}
		}
	})
}

func TestFollowAsksReferenceWhoLies(t *testing.T) {
	data := random(1, 4*chunk)
	for liar := range 2 {
		synctest.Test(t, func(t *testing.T) {
			objects := []transfer.Object{arrivingAt(objectOf(data), time.Second), arrivingAt(objectOf(data), time.Second)}
			objects[liar] = arrivingAt(objectOf(flip(data, chunk)), time.Second)
			r := newForwardRig(t, data, objects...)
			r.Sink, r.Reference = checkedSink{r.sink, data}, referenceOf(data)
			r.Rivals = func(context.Context, transfer.Pace) []transfer.Rival { return nil }
			if r.complete(t, data); !slices.Equal(r.blamed, []int{liar}) || r.received.Load() > 5*chunk {
				t.Errorf("blamed %v, want %d; received %d bytes", r.blamed, liar, r.received.Load())
			}
		})
	}
}

func TestFollowAppendsBeforeChunkIsComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data, began := random(1, 2*chunk), time.Now()
		r := newForwardRig(t, data, arrivingAt(objectOf(data), 8*time.Second))
		if r.complete(t, data); r.sink.firstByte.Sub(began) > time.Second {
			t.Errorf("first byte after %v", r.sink.firstByte.Sub(began))
		}
	})
}

func TestFollowDuringPause(t *testing.T) {
	data := random(1, 3*chunk)
	for _, originPauses := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o, began := objectOf(data), time.Now()
			o.Arriving = arriving{o, func(offset int64) time.Time { return began.Add(time.Duration(offset/(3*chunk/2)) * 3 * time.Minute) }}
			r := newForwardRig(t, data, o)
			if r.Reference = referenceOf(data); originPauses {
				r.Reference = func(ctx context.Context, _ []byte, _ int64) error {
					<-ctx.Done()
					return ctx.Err()
				}
			}
			err := r.Run(t.Context())
			if (originPauses && err != nil) || (!originPauses && (!errors.Is(err, transfer.ErrSlow) || time.Since(began) > 20*time.Second)) {
				t.Errorf("origin pauses %v: after %v: %v", originPauses, time.Since(began), err)
			}
		})
	}
}

func TestForwardRepairsOnlyDamagedChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 7*chunk)
		r := newForwardRig(t, data, objectOf(data))
		r.sink.data = flip(data[:5*chunk], chunk)
		r.sink.length, r.sink.states = 5*chunk, objectOf(r.sink.data).States
		if r.complete(t, data); r.received.Load() != 3*chunk {
			t.Errorf("received %d bytes, want the damaged chunk and the last two", r.received.Load())
		}
	})
}

// slowSink takes 20 s for each chunk, and reports how far ahead the download is.
type slowSink struct {
	*memorySink
	observe func()
}

func (s slowSink) Append(p []byte) error {
	time.Sleep(20 * time.Second) // bubble: that of the test
	s.observe()
	return s.memorySink.Append(p)
}

func TestForwardBoundsBufferForSlowSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 12*chunk)
		r, ahead := newForwardRig(t, data, objectOf(data)), 0
		r.Sink = slowSink{r.sink, func() { ahead = max(ahead, int(r.received.Load())-r.sink.length) }}
		r.Buffer, r.Reference = func() int64 { return 2 * chunk }, referenceOf(data)
		if r.complete(t, data); ahead > 3*chunk || len(r.dropped) > 0 { // the last chunk comes first
			t.Errorf("buffered %d bytes, and dropped %v", ahead, r.dropped)
		}
	})
}

func TestBackwardFromArrivingObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 3*chunk+1)
		newRig(t, always(arrivingAt(objectOf(data), 20*time.Second))).get(t, data, 0)
	})
}

func TestForwardSurvivesGarbage(t *testing.T) {
	data := random(1, 2*chunk)
	for seed := range 64 {
		synctest.Test(t, func(t *testing.T) {
			r := newForwardRig(t, data, arrivingAt(objectOf(data), 0))
			dial := r.Peers[0].Dial
			r.Peers[0].Dial = func(ctx context.Context, bulk bool) (transfer.Conn, error) {
				c, err := dial(ctx, bulk)
				return &garbled{c, seed * 3 / 2}, err
			}
			if err := r.Run(t.Context()); (err == nil && !bytes.Equal(r.sink.data, data)) || (err != nil && !errors.Is(err, transfer.ErrNoPeers)) {
				t.Error(fmt.Errorf("byte %d flipped: %w", seed*3/2, err))
			}
		})
	}
}

// garbled flips one byte of the responses.
type garbled struct {
	transfer.Conn
	at int
}

func (g *garbled) Read(p []byte) (int, error) {
	n, err := g.Conn.Read(p)
	if 0 <= g.at && g.at < n {
		p[g.at] ^= 0xff
	}
	g.at -= n
	return n, err
}

func TestForwardReplacesStalledPeerWithoutReference(t *testing.T) {
	data := random(1, 3*chunk)
	for stallAt := range int64(3) {
		synctest.Test(t, func(t *testing.T) {
			stalled, began := objectOf(data), time.Now()
			stalled.Data = readerFunc(func(p []byte, offset int64) (int, error) {
				if offset == stallAt*chunk {
					<-t.Context().Done()
				}
				return copy(p, data[offset:]), nil
			})
			r := newForwardRig(t, data, stalled, objectOf(data))
			r.Peers[0].Replaceable = func(context.Context) bool { return true }
			r.Peers[1].Witness = true
			if r.complete(t, data); time.Since(began) > 30*time.Second {
				t.Errorf("stall at chunk %d: took %v", stallAt, time.Since(began))
			}
		})
	}
}

func TestForwardWaitsForSlowOnlyPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := random(1, 3*chunk)
		slow := objectOf(data)
		slow.Data = readerFunc(func(p []byte, offset int64) (int, error) {
			time.Sleep(time.Minute)
			return copy(p, data[offset:]), nil
		})
		newForwardRig(t, data, slow).complete(t, data)
	})
}
