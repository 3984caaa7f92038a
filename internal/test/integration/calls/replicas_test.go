package calls_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A mood is what a replica does with its calls.
type mood int32

const (
	works mood = iota
	hangs
	declines
	fails   // at once
	queues  // one call at a time
	dawdles // every other call takes a second
)

const callTimeout = 2 * time.Second

// A fleet is a caller in the zone "home", and replicas that take messages, streams, connections and
// HTTP requests. The zones lie on a line.
type fleet struct {
	*tapestrytest.Overlay
	t       *testing.T
	guids   []tapestry.GUID // all replicas have them, and calls take them in turn
	caller  *tapestry.Node
	dialer  *service.Dialer
	calls   atomic.Int64
	handled sync.Map // payloads
}

var zoneMillis = map[string]time.Duration{"home": 0, "near": 20, "far": 80, "remote": 200}

func newFleet(t *testing.T, opts ...tapestry.Option) *fleet {
	f := &fleet{Overlay: tapestrytest.NewOverlay(), t: t, guids: []tapestry.GUID{{1}}}
	t.Cleanup(f.Close)
	for a, x := range zoneMillis {
		for b, y := range zoneMillis {
			if x < y {
				f.SetRTT(a, b, (y-x)*time.Millisecond)
			}
		}
	}
	f.caller = f.Add("home", opts...)
	f.dialer = service.NewDialer(f.caller)
	return f
}

type replica struct {
	*tapestry.Node
	fleet  *fleet
	name   string
	mood   atomic.Int32
	calls  atomic.Int64
	worker chan struct{}
}

func (f *fleet) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) add(zone, name string, m mood) *replica { return f.serve(f.Add(zone), name, m) }

func (f *fleet) serve(n *tapestry.Node, name string, m mood) *replica {
	r := &replica{Node: n, fleet: f, name: name, worker: make(chan struct{}, 1)}
	r.set(m)
	n.Handle("app", r)
	_, err := n.PublishObjects(f.t.Context(), "app", slices.Values(f.guids))
	f.check(err)
	l, err := service.Listen(f.t.Context(), n, "web")
	f.check(err)
	go http.Serve(l, r)
	return r
}

func (r *replica) set(m mood) { r.mood.Store(int32(m)) }

func (r *replica) work(ctx context.Context) error {
	number := r.calls.Add(1)
	took := 50 * time.Millisecond
	switch mood(r.mood.Load()) {
	case hangs:
		took = 2 * callTimeout
	case declines:
		return fmt.Errorf("not now: %w", tapestry.ErrDeclined)
	case fails:
		return tapestry.ErrBusy
	case queues:
		r.worker <- struct{}{}
		defer func() { <-r.worker }()
	case dawdles:
		took += time.Duration(number%2) * time.Second
	}
	job.Sleep(r.fleet.t.Context(), took) // bubble: the calling test's
	return ctx.Err()
}

func (r *replica) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	err := r.work(ctx)
	if len(m.Payload) > 0 && !errors.Is(err, tapestry.ErrDeclined) {
		if _, again := r.fleet.handled.LoadOrStore(string(m.Payload), true); again {
			r.fleet.t.Errorf("message %s was handled twice", m.Payload)
		}
	}
	return []byte(r.name), err
}

func (r *replica) Stream(ctx context.Context, _ tapestry.GUID, s network.Stream) {
	if r.work(ctx) == nil {
		io.WriteString(s, r.name)
	}
}

func (r *replica) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if r.work(req.Context()) != nil {
		panic(http.ErrAbortHandler)
	}
	io.WriteString(w, r.name)
}

// An api makes one call, and returns the name of the replica, or "" if the call fails.
type api func(f *fleet, ctx context.Context) string

func (f *fleet) message(ctx context.Context) string {
	number := f.calls.Add(1)
	payload := fmt.Sprint(number)
	d, err := f.caller.RouteToObject(ctx, f.guids[int(number)%len(f.guids)], "app", []byte(payload))
	_, handled := f.handled.Load(payload)
	mayBeHandled := err == nil || errors.Is(err, tapestry.ErrMaybeDelivered) || errors.As(err, new(tapestry.HandlerError))
	if errors.Is(err, tapestry.ErrDeclined) || (handled && !mayBeHandled) {
		f.t.Errorf("message %s, handled: %v, ended with %v", payload, handled, err)
	}
	return string(d.Reply)
}

func (f *fleet) stream(ctx context.Context) string {
	s, _, err := f.caller.OpenStream(ctx, f.guids[int(f.calls.Add(1))%len(f.guids)], "app")
	if err != nil {
		return ""
	}
	deadline, _ := ctx.Deadline()
	s.SetDeadline(deadline)
	defer context.AfterFunc(ctx, func() { s.Reset() })()
	return readName(s)
}

func (f *fleet) request(ctx context.Context) string {
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://web/", nil)
	resp, err := f.dialer.Transport().RoundTrip(req)
	if err != nil {
		return ""
	}
	return readName(resp.Body)
}

func (f *fleet) connection(ctx context.Context) string {
	c, err := f.dialer.DialContext(ctx, "tcp", "web")
	if err != nil {
		return ""
	}
	deadline, _ := ctx.Deadline()
	c.SetDeadline(deadline)
	io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")
	_, name, _ := strings.Cut(readName(c), "\r\n\r\n")
	return name
}

func readName(r io.ReadCloser) string {
	defer r.Close()
	name, _ := io.ReadAll(r) // A failure leaves it empty.
	return string(name)
}

// run starts calls at a rate per second, and counts their results.
func (f *fleet) run(call api, rate, seconds int) map[string]int {
	var mu sync.Mutex
	var wg sync.WaitGroup
	counts := map[string]int{}
	for range rate * seconds {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(f.t.Context(), callTimeout)
			defer cancel()
			name := cmp.Or(call(f, ctx), "failed")
			mu.Lock()
			defer mu.Unlock()
			counts[name]++
		})
		time.Sleep(time.Second / time.Duration(rate)) // bubble: virtual time of the calling test
	}
	wg.Wait()
	f.t.Log(counts)
	return counts
}

func (f *fleet) expect(counts map[string]int, name string, least, most int) {
	f.t.Helper()
	if counts[name] < least || counts[name] > most {
		f.t.Errorf("calls: %v, want %d to %d for %q", counts, least, most, name)
	}
}

var situations = map[string]func(f *fleet, call api){
	"hangs, quiet": func(f *fleet, call api) {
		near := f.add("near", "near", hangs)
		f.expect(f.run(call, 1, 30), "failed", 3, 7)
		near.set(works)
		f.run(call, 1, 40)
		f.expect(f.run(call, 1, 5), "near", 5, 5)
	},
	"hangs, busy": func(f *fleet, call api) {
		near := f.add("near", "near", works)
		f.run(call, 4, 2)
		near.set(hangs)
		f.expect(f.run(call, 40, 6), "failed", 3, 20)
		near.set(works)
		f.run(call, 2, 8)
		f.expect(f.run(call, 10, 1), "near", 10, 10)
	},
	"twice its capacity": func(f *fleet, call api) {
		f.add("near", "near", queues)
		counts := f.run(call, 40, 6)
		f.expect(counts, "failed", 0, 0)
		f.expect(counts, "near", 80, 150)
	},
	"one of three fails at once": func(f *fleet, call api) {
		f.add("near", "a", works)
		f.add("near", "b", works)
		f.add("near", "c", fails)
		f.expect(f.run(call, 100, 8), "failed", 1, 335) // a third, and five standard deviations
	},
	"equals share a quiet caller": func(f *fleet, call api) {
		f.add("near", "a", works)
		f.add("near", "b", works)
		counts := f.run(call, 2, 30)
		f.expect(counts, "a", 8, 52)
		f.expect(counts, "b", 8, 52)
	},
	"slow calls are no backlog": func(f *fleet, call api) {
		f.add("near", "near", dawdles)
		f.run(call, 1, 2)
		f.expect(f.run(call, 20, 3), "near", 60, 60)
	},
	"distance changes": func(f *fleet, call api) {
		f.add("near", "near", works)
		f.run(call, 1, 5)
		for _, step := range []struct {
			zone   string
			millis time.Duration
			want   string
		}{{"near", 300, "far"}, {"near", 20, "near"}, {"far", 4, "far"}} {
			f.SetRTT("home", step.zone, step.millis*time.Millisecond)
			f.run(call, 1, 30)
			f.expect(f.run(call, 1, 5), step.want, 5, 5)
		}
	},
}

func TestEveryCallReachesTheNearestReplicaThatWorks(t *testing.T) {
	t.Parallel()
	apis := map[string]api{"message": (*fleet).message, "stream": (*fleet).stream, "request": (*fleet).request}
	if sizetest.Long() {
		apis["connection"] = (*fleet).connection
	}
	for situation, test := range situations {
		for name, call := range apis {
			t.Run(situation+"/"+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					f := newFleet(t)
					f.add("far", "far", works)
					test(f, call)
				})
			})
		}
	}
}

func TestEvidenceCarriesOverToOtherObjects(t *testing.T) {
	for _, call := range []api{(*fleet).message, (*fleet).stream} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			for i := range 40 {
				f.guids = append(f.guids, tapestry.GUIDFromBytes([]byte{byte(i)}))
			}
			f.add("far", "far", works)
			f.add("near", "near", hangs)
			f.expect(f.run(call, 1, 30), "failed", 3, 7)
		})
	}
}

func TestOwnHandlerIsAReplicaLikeOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.add("far", "far", works)
		f.expect(f.run((*fleet).message, 1, 2), "far", 2, 2)
		self := f.serve(f.caller, "self", works)
		f.expect(f.run((*fleet).message, 1, 5), "self", 5, 5)
		self.set(declines)
		f.expect(f.run((*fleet).message, 1, 5), "far", 5, 5)
		self.set(hangs)
		f.expect(f.run((*fleet).message, 1, 40), "failed", 3, 7)
	})
}

func withOptions(opts ...tapestry.SendOption) api {
	return func(f *fleet, ctx context.Context) string {
		d, _ := f.caller.RouteToObject(ctx, f.guids[0], "app", nil, opts...)
		return string(d.Reply)
	}
}

func TestOptionsKeepTheirMeaningWhileAReplicaHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var avoided sync.Map
		f := newFleet(t, tapestry.WithTracer(tapestry.Tracer{ReplicaAvoided: func(name string, id tapestry.ID, why string) {
			avoided.Store(fmt.Sprint(name, id, why), true)
		}}))
		f.add("remote", "remote", works)
		near := f.add("near", "near", works)
		f.expect(f.run(withOptions(tapestry.PreferZone("remote")), 20, 2), "remote", 40, 40)
		near.set(hangs)
		f.expect(f.run(withOptions(tapestry.Raced()), 1, 20), "remote", 11, 20)
		f.expect(f.run(withOptions(tapestry.PreferZone("near")), 1, 20), "remote", 14, 20)
		f.expect(f.run(withOptions(tapestry.OnlyZone("near")), 1, 5), "failed", 5, 5)
		near.set(works)
		f.expect(f.run(withOptions(tapestry.OnlyZone("near")), 1, 5), "near", 5, 5)
		if _, ok := avoided.Load(fmt.Sprint("app", near.ID(), "failing")); !ok {
			t.Error("the tracer was not told")
		}
	})
}

// canceledAfter returns a call whose caller sets no deadline, but cancels.
func canceledAfter(timeout time.Duration, call api) api {
	return func(f *fleet, _ context.Context) string {
		ctx, cancel := context.WithCancel(f.t.Context())
		defer cancel()
		time.AfterFunc(timeout, cancel)
		return call(f, ctx)
	}
}

func TestEarlyCancellationsAndErrorsMoveNoCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		far, near := f.add("far", "far", works), f.add("near", "near", hangs)
		time.Sleep(2 * time.Second)
		f.run(canceledAfter(75*time.Millisecond, (*fleet).message), 1, 10) // The far replica is no quicker.
		near.set(fails)
		f.run((*fleet).message, 20, 2)
		if far.calls.Load() > 0 {
			t.Errorf("the far replica got %d calls", far.calls.Load())
		}
	})
}

func TestLateCancellationsLeaveAHungReplica(t *testing.T) {
	for _, call := range []api{(*fleet).message, (*fleet).stream, (*fleet).request} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			f.add("far", "far", works)
			f.add("near", "near", hangs)
			f.expect(f.run(canceledAfter(500*time.Millisecond, call), 1, 30), "failed", 1, 7)
		})
	}
}

func TestHungZoneDoesNotHideFartherReplicas(t *testing.T) {
	t.Parallel()
	apis := []api{(*fleet).message, (*fleet).stream, (*fleet).request}
	for _, call := range apis[:sizetest.Of(1, 1, len(apis))] {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			for range wire.MaxFound + 1 {
				f.add("home", "home", hangs)
			}
			f.add("far", "far", works)
			f.run(call, 10, 20)
			f.expect(f.run(call, 10, 40), "far", 380, 400)
		})
	}
}

// A routed message may use the end of its caller's time, as one on a message stream does.
func TestReplyJustBeforeTheDeadlineCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.add("remote", "remote", works)
		f.run((*fleet).message, 1, 5)
		f.expect(f.run(func(f *fleet, ctx context.Context) string {
			ctx, cancel := context.WithTimeout(ctx, 260*time.Millisecond)
			defer cancel()
			return f.message(ctx)
		}, 1, 5), "remote", 5, 5)
	})
}

func TestDeclinedMessageGoesToTheNextReplica(t *testing.T) {
	for _, rate := range []int{1, 20} { // routed, and on message streams
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			near, far, remote := f.add("near", "near", declines), f.add("far", "far", declines), f.add("remote", "remote", works)
			f.expect(f.run(withOptions(tapestry.Raced()), 1, 2), "remote", 2, 2)
			f.expect(f.run((*fleet).message, rate, 3), "remote", 3*rate, 3*rate)

			remote.set(declines)
			expectBusy := func(_ tapestry.Delivery, err error) {
				t.Helper()
				if !errors.As(err, new(*tapestry.BusyError)) || errors.Is(err, tapestry.ErrDeclined) {
					t.Errorf("got %v, want a BusyError", err)
				}
			}
			offers := func() int64 { return near.calls.Load() + far.calls.Load() + remote.calls.Load() }
			before := offers()
			expectBusy(f.caller.RouteToObject(t.Context(), f.guids[0], "app", nil))
			expectBusy(f.caller.RouteToObject(t.Context(), f.guids[0], "app", nil))
			expectBusy(f.caller.RouteToObject(t.Context(), f.guids[0], "app", nil, tapestry.Raced()))
			expectBusy(f.caller.RouteToNode(t.Context(), near.ID(), "app", nil, tapestry.Exactly))
			expectBusy(f.caller.Query(t.Context(), near.ID(), "app", nil))
			if got := offers() - before; got != 3+3+3+1+1 {
				t.Errorf("%d offers, want one per call and replica", got)
			}
			f.add("far", "new", works)
			f.expect(f.run((*fleet).message, 1, 1), "new", 1, 1)
		})
	}
}

// The fleet checks that no message is handled twice, or handled although its error denies that.
func TestRandomFaultsOfReplicas(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 3, 30)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			f, rng := newFleet(t), rand.New(rand.NewPCG(seed, 0))
			all := []*replica{f.add("near", "near", works), f.add("far", "far", works), f.add("remote", "remote", works)}
			dead := make([]bool, len(all))
			change := func(i int, m mood) {
				if dead[i] {
					all[i], dead[i] = f.serve(f.Restart(all[i].Node), all[i].name, m), false
				}
				all[i].set(m)
			}
			for range 10 {
				var wg sync.WaitGroup
				rate := []int{1, 2, 10}[rng.IntN(3)]
				wg.Go(func() { f.run((*fleet).message, rate, 4) })
				time.Sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
				if i := rng.IntN(len(all)); rng.IntN(4) == 0 && !slices.Contains(dead, true) {
					f.Kill(all[i].Node)
					dead[i] = true
				} else {
					change(i, []mood{works, hangs, declines}[rng.IntN(3)])
				}
				wg.Wait()
			}
			change(rng.IntN(len(all)), works)
			want := 0
			for dead[want] || mood(all[want].mood.Load()) != works {
				want++
			}
			f.run((*fleet).message, 1, 140)                                       // longer than any interval between trials that these faults can cause
			f.expect(f.run((*fleet).message, 1, 20), all[want].name, 20-want, 20) // Nearer ones get trials.
		})
	})
}
