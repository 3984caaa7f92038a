package stack_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// The questions are concurrent, so that some share a query.
func TestEachQuestionGetsTheStoresOfItsObject(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		ctx, a, b, otherApp := t.Context(), unchecked, unchecked, unchecked
		b.URL, otherApp.App = "http://b.test", "other"
		d.register("b", b, nil)
		d.register("c", otherApp, nil)
		d.changes(stores.Change{Added: 3, Objects: 3})(d.Add(ctx, "a", objects[:3]))
		d.changes(stores.Change{Added: 2, Objects: 2})(d.Add(ctx, "b", objects[2:4]))
		d.changes(stores.Change{Added: 6, Objects: 6})(d.Add(ctx, "c", objects))
		if err := d.member.PublishObject(ctx, objects[1], nodetest.App); err != nil {
			t.Fatal(err)
		}
		peer := d.cluster.Add()
		time.Sleep(5 * time.Second) // bubble: started by withStore
		found, err := stack.Of(peer.Node).Overlay.Locate(ctx, pointers.Key{GUID: objects[0], App: a.App}, overlay.Lookup{All: true, Limit: 1})
		if err != nil || len(found) != 1 {
			t.Fatalf("%v, %v", found, err)
		}
		for _, s := range []*stores.Service{d.Service, stack.Of(peer.Node).Stores} {
			if !s.MayHave(found[0], a.App) || s.MayHave(found[0], "unused") {
				t.Error("the server must advertise only the applications of its stores")
			}
			var asking sync.WaitGroup
			for i, want := range [][]string{{a.URL}, {a.URL}, {a.URL, b.URL}, {b.URL}, nil} {
				asking.Go(func() {
					if h, err := s.Ask(ctx, found[0], pointers.Key{GUID: objects[i], App: a.App}, ""); err != nil || h.Own != (i == 1) || !slices.Equal(h.URLs, want) {
						t.Errorf("object %d: %+v, %v; want %v", i, h, err, want)
					}
				})
			}
			asking.Wait()
		}
		if got := d.CountUnpublished(ctx, a.App, objects); got != len(objects)-1 {
			t.Errorf("%d objects are unpublished outside the stores, want all but one", got)
		}
	})
}

func TestStoreIsListedWhileItPassesItsCheck(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		var status, refusals atomic.Int32
		d.Dial = func(context.Context, string) (net.Conn, error) {
			if refusals.Swap(0) > 0 {
				return nil, errors.New("restarting")
			}
			client, server := net.Pipe()
			go func() {
				defer server.Close()
				if _, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
					fmt.Fprintf(server, "HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", status.Load())
				}
			}()
			return client, nil
		}
		expect := func(when string, healthy bool) {
			t.Helper()
			st, err := d.Status("a")
			if down := d.Conditions(); err != nil || st.Healthy != healthy || (st.Trouble == "") != healthy || (len(down) == 0) != healthy {
				t.Fatalf("%s: %+v, %v; conditions %v", when, st, err, down)
			}
		}
		d.changes(stores.Change{Added: 1, Objects: 1})(d.Add(t.Context(), "a", []idspace.ID{objects[0]}))
		spec := unchecked
		for check, failure := range map[string]int32{"": http.StatusInternalServerError, spec.URL + "/health": http.StatusBadRequest} {
			spec.Check = check
			status.Store(failure)
			d.register("a", spec, nil)
			expect("at the lowest status of a failure", false)
			d.expectPublished()
			status.Store(failure - 1)
			d.expectPublished(objects[0])
			refusals.Store(1)
			for range 30 {
				time.Sleep(100 * time.Millisecond) // bubble: started by withStore
				expect("during a quick restart", true)
			}
		}
	})
}

func TestUnknownStoreHasNoStatus(t *testing.T) {
	withStore(t, func(t *testing.T, d *daemon) {
		if s, err := d.Status("other"); !errors.Is(err, stores.ErrNoStore) {
			t.Errorf("%+v, %v", s, err)
		}
	})
}
