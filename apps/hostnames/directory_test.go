package hostnames

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// fakeOverlay maps the live nodes to their names. Messages to other nodes time out.
type fakeOverlay struct {
	live    sync.Map
	missing []tapestry.Missing
}

func info(id tapestry.ID, name string) tapestry.NodeInfo {
	return tapestry.NodeInfo{ID: id, Attributes: map[string]string{"host": name}}
}

func (*fakeOverlay) WaitReady(context.Context) error { return nil }

func (o *fakeOverlay) RouteToNode(ctx context.Context, id tapestry.ID, _ tapestry.AppID, _ []byte, _ tapestry.Exact) (tapestry.Delivery, error) {
	name, ok := o.live.Load(id)
	if !ok {
		<-ctx.Done()
		return tapestry.Delivery{}, ctx.Err()
	}
	reply, err := json.Marshal(info(id, name.(string)))
	return tapestry.Delivery{Reply: reply}, err
}

func (o *fakeOverlay) Nodes(context.Context, tapestry.Prefix, ...tapestry.GatherOption) (tapestry.NodeList, error) {
	list := tapestry.NodeList{Missing: o.missing}
	for id, name := range o.live.Range {
		list.Nodes = append(list.Nodes, info(id.(tapestry.ID), name.(string)))
	}
	return list, nil
}

func newDirectory(t *testing.T) (*fakeOverlay, *Directory) {
	o := new(fakeOverlay)
	d := New(o)
	t.Cleanup(d.Close)
	return o, d
}

func TestNamesFollowRandomHistories(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 20) {
		synctest.Test(t, func(t *testing.T) {
			o, d := newDirectory(t)
			r := rand.New(rand.NewPCG(seed, 0))
			last := map[tapestry.ID]string{} // of the nodes that were queried
			for step := range 100 {
				id := tapestry.ID{byte(r.IntN(6))}
				want, queried := last[id]
				o.live.Delete(id)
				if r.IntN(2) == 0 {
					want = fmt.Sprint("host", step)
					o.live.Store(id, want)
				}
				last[id] = want
				began := time.Now()
				got := d.Names(t.Context(), []tapestry.ID{id, id})[id]
				if took := time.Since(began); got != want || d.Cached(id) != want || took > firstWait || (queried && took > refreshWait) {
					t.Fatalf("seed %d, step %d: %q after %v, want %q", seed, step, got, took, want)
				}
				time.Sleep(2 * time.Minute)
			}
		})
	}
}

func TestNamesRetriesJoiningNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, d := newDirectory(t)
		d.Names(t.Context(), []tapestry.ID{{1}})
		o.live.Store(tapestry.ID{1}, "late")
		time.Sleep(time.Minute)
		if got := d.Cached(tapestry.ID{1}); got != "late" {
			t.Errorf("got %q", got)
		}
	})
}

func TestNamesBeyondCacheSize(t *testing.T) {
	for _, count := range []int{0, 1, maxEntries, maxEntries + 1} {
		synctest.Test(t, func(t *testing.T) {
			o, d := newDirectory(t)
			ids := make([]tapestry.ID, count)
			for i := range ids {
				ids[i] = tapestry.ID{byte(i), byte(i >> 8)}
				o.live.Store(ids[i], "name")
			}
			names := d.Names(t.Context(), ids)
			if len(names) != count || len(d.known()) != min(count, maxEntries) {
				t.Errorf("%d nodes: %d names, %d cached", count, len(names), len(d.known()))
			}
		})
	}
}

func TestResolve(t *testing.T) {
	o, d := newDirectory(t)
	d.Learn([]tapestry.NodeInfo{info(tapestry.ID{7}, "gone"), info(tapestry.ID{8}, "web")})
	for i, name := range []string{"", "web", "twin", "Twin", "a b\x1b\n\u202e", "02000000", "07000000"} {
		o.live.Store(tapestry.ID{byte(i)}, name)
	}
	for text, want := range map[string]byte{"web": 1, "WEB": 1, "01000000": 1, "030000000000": 3, "a_b___": 4, "gone": 7, "02000000": 2, "07000000": 7} {
		if id, err := d.Resolve(t.Context(), text); err != nil || id != (tapestry.ID{want}) {
			t.Errorf("%q: %v, %v", text, id, err)
		}
	}
	fails := func(text string, code control.Code, listed ...byte) {
		t.Helper()
		_, err := d.Resolve(t.Context(), text)
		if control.CodeOf(err) != code {
			t.Fatalf("%q: %v, want %s", text, err, code)
		}
		for _, id := range listed {
			if !strings.Contains(err.Error(), tapestry.ID{id}.String()) {
				t.Errorf("%q: %v, want node %d", text, err, id)
			}
		}
	}
	fails("twin", control.BadRequest, 2, 3)
	fails("0100000", control.NotFound)
	fails(" ", control.NotFound)
	o.missing = []tapestry.Missing{{}}
	fails("web", control.BadRequest, 1, 8)
	fails("other", control.Timeout)
}

func TestAnnotate(t *testing.T) {
	const p = "12D3KooWSzD8u284yCwwX4XjtRnUQQFvFRtDC2DrRxeDmjS3Rnvw"
	id, _ := ParseIdentity(p)
	_, d := newDirectory(t)
	d.Learn([]tapestry.NodeInfo{info(id, "web")})
	for text, want := range map[string]string{
		"from " + p:                     " (…mjS3Rnvw is web)",
		id.Short() + ", " + id.String(): " (" + id.Short() + " is web)",
		Label(id, "web"):                "",
		tapestry.ID{1}.String():         "",
	} {
		if got := d.Annotate(text); got != text+want {
			t.Errorf("%q, want %q", got, text+want)
		}
	}
}
