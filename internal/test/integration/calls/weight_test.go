package calls_test

import (
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// weightedObjects is the number of objects of a weighted service. Each allows one first call.
const weightedObjects = 60

// A weighted service has three equally near servers, and a far one.
type weighted struct {
	*tapestrytest.Overlay
	t       *testing.T
	caller  *tapestry.Node
	dialer  *service.Dialer
	servers []*tapestry.Node
}

func weightedObject(i int) tapestry.GUID { return tapestry.GUIDFromBytes([]byte(strconv.Itoa(i))) }

func newWeighted(t *testing.T, home string, bystanders int, weights ...int) *weighted {
	return newWeightedIn(t, tapestrytest.NewOverlay(), home, bystanders, weights...)
}

func newWeightedIn(t *testing.T, o *tapestrytest.Overlay, home string, bystanders int, weights ...int) *weighted {
	w := &weighted{Overlay: o, t: t}
	t.Cleanup(w.Close)
	w.SetRTT("town", "near", 20*time.Millisecond)
	w.SetRTT("town", "far", 80*time.Millisecond)
	w.SetRTT("near", "far", 80*time.Millisecond)
	w.caller = w.Add(home)
	w.dialer = service.NewDialer(w.caller)
	for i := range bystanders {
		w.Add([]string{"town", "near", "far"}[i%3])
	}
	for i, zone := range []string{"near", "near", "near", "far"} {
		n := w.Add(zone, tapestry.WithWeight(weights[i]))
		n.Handle("app", streamCloser{func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }})
		var all []tapestry.GUID
		for object := range weightedObjects {
			all = append(all, weightedObject(object))
		}
		if _, err := n.PublishObjects(t.Context(), "app", slices.Values(all)); err != nil {
			t.Fatal(err)
		}
		l, err := service.Listen(t.Context(), n, "web")
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				c.Write([]byte{1})
				c.Close()
			}
		}()
		w.servers = append(w.servers, n)
	}
	time.Sleep(time.Minute) // bubble: the calling test's
	return w
}

// A weightedCall makes a call, and returns its server. Only the object 0 has had calls before.
type weightedCall func(w *weighted, object int) (tapestry.ID, error)

func (w *weighted) message(object int) (tapestry.ID, error) {
	d, err := w.caller.RouteToObject(w.t.Context(), weightedObject(object), "app", nil)
	return d.Replica.ID, err
}

func (w *weighted) raced(object int) (tapestry.ID, error) {
	d, err := w.caller.RouteToObject(w.t.Context(), weightedObject(object), "app", nil, tapestry.Raced())
	return d.Replica.ID, err
}

func (w *weighted) stream(object int) (tapestry.ID, error) {
	s, server, err := w.caller.OpenStream(w.t.Context(), weightedObject(object), "app")
	if err == nil {
		s.Close()
	}
	return server.ID, err
}

func (w *weighted) dial(object int) (tapestry.ID, error) {
	d := w.dialer
	if object > 0 {
		d = service.NewDialer(w.caller)
		defer d.Close()
	}
	c, err := d.DialContext(w.t.Context(), "tcp", "web:80")
	if err != nil {
		return tapestry.ID{}, err
	}
	defer c.Close()
	_, err = io.ReadAll(c)
	return tapestry.NodeIDFromPeer(c.RemoteAddr().(service.Addr).Peer), err
}

var weightedCalls = map[string]weightedCall{"message": (*weighted).message, "stream": (*weighted).stream, "dial": (*weighted).dial}

// The values of step for expect.
const sameObject, firstCalls = 0, 1

// expect checks each server's share of the calls. It allows five standard deviations, because the
// nodes' random numbers have no seed.
func (w *weighted) expect(call weightedCall, step int, shares ...float64) {
	w.t.Helper()
	const calls = weightedObjects - 1
	got := make([]float64, len(w.servers))
	for i := range calls {
		id, err := call(w, (i+1)*step)
		if err != nil {
			w.t.Fatal(err)
		}
		got[slices.IndexFunc(w.servers, func(n *tapestry.Node) bool { return n.ID() == id })]++
	}
	for i, share := range shares {
		if math.Abs(got[i]-share*calls) > 5*math.Sqrt(calls*share*(1-share)) {
			w.t.Errorf("the servers have got %v calls, want the shares %v", got, shares)
			return
		}
	}
}

// set changes the weights of the first servers, and waits for as long as callers may take.
func (w *weighted) set(weights ...int) {
	for i, weight := range weights {
		if err := w.servers[i].SetWeight(weight); err != nil {
			w.t.Fatal(err)
		}
	}
	time.Sleep(30 * time.Second) // bubble: the calling test's
}

func TestWeightsDivideCalls(t *testing.T) {
	t.Parallel()
	for name, call := range weightedCalls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWeighted(t, "near", 0, 20, 80, 300, 10_000)
				w.expect(call, firstCalls, 0.05, 0.2, 0.75, 0)
				w.expect(call, sameObject, 0.05, 0.2, 0.75, 0)
				w.set(100, 100, 0)
				w.expect(call, sameObject, 0.5, 0.5, 0, 0)
				w.set(0, 0)
				w.expect(call, sameObject, 0, 0, 0, 1)
				w.Kill(w.servers[3])
				w.set()
				w.expect(call, sameObject, 1.0/3, 1.0/3, 1.0/3, 0)
			})
		})
	}
}

// The first reply of a lookup may list only the near servers, and the caller may be one of them.
func TestWeightZeroGetsNoFirstCall(t *testing.T) {
	t.Parallel()
	calls := maps.Clone(weightedCalls)
	calls["raced"] = (*weighted).raced
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWeighted(t, "near", 3, 0, 0, 0, 1)
				w.expect(call, firstCalls, 0, 0, 0, 1)
				w.caller, w.dialer = w.servers[0], service.NewDialer(w.servers[0])
				w.expect(call, sameObject, 0, 0, 0, 1)
			})
		})
	}
}

func TestWeightsEndARace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWeighted(t, "town", 3, 20, 20, 60, 100)
		for range 10 {
			if _, err := w.raced(0); err != nil {
				t.Fatal(err)
			}
		}
		w.expect((*weighted).raced, sameObject, 0.2, 0.2, 0.6, 0)
	})
}

// Neither a low weight nor a drained neighbor makes the near servers lose a first race.
func TestWeightsKeepARaceNear(t *testing.T) {
	t.Parallel()
	for name, weights := range map[string][]int{"low": {10, 10, 10, 100}, "drained": {0, 0, 100, 100}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWeighted(t, "town", 3, weights...)
				far := 0
				for object := range weightedObjects {
					id, err := w.raced(object)
					if err != nil {
						t.Fatal(err)
					}
					if id == w.servers[3].ID() {
						far++
					}
				}
				if far > weightedObjects/10 {
					t.Errorf("the far server has won %d of %d races", far, weightedObjects)
				}
			})
		})
	}
}

// In a private overlay, roots send only the names of the node records that a busy caller has.
func TestWeightChangesInPrivateOverlay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay(tapestry.WithTrustedMembers())
		for range 4 {
			o.Add("near")
		}
		w := newWeightedIn(t, o, "near", 0, 100, 100, 0, 100)
		w.expect((*weighted).message, firstCalls, 0.5, 0.5, 0, 0)
		for _, want := range []int{10, 0} {
			if err := w.servers[0].SetWeight(want); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			for object := range weightedObjects {
				for r, err := range w.caller.LocateObject(t.Context(), weightedObject(object), "app") {
					if err != nil || (r.ID == w.servers[0].ID() && r.Weight != want) {
						t.Fatalf("object %d: weight %d, %v; want %d", object, r.Weight, err, want)
					}
				}
			}
		}
		w.set()
		w.expect((*weighted).message, firstCalls, 0, 1, 0, 0)
	})
}

func TestWeightLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		caller, server := o.Add("a"), o.Add("a")
		if err := server.PublishObject(t.Context(), weightedObject(0), "app"); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct{ set, want int }{{-1, 100}, {0, 0}, {10_000, 10_000}, {10_001, 10_000}} {
			if err := server.SetWeight(c.set); errors.Is(err, tapestry.ErrOption) == (c.set == c.want) {
				t.Errorf("SetWeight(%d): %v", c.set, err)
			}
			time.Sleep(time.Second)
			for r, err := range caller.LocateObject(t.Context(), weightedObject(0), "app") {
				if err != nil || r.Weight != c.want {
					t.Errorf("after SetWeight(%d): weight %d, %v", c.set, r.Weight, err)
				}
			}
		}
	})
}
