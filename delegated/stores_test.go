package delegated_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Two stores share a daemon, which also publishes some of the objects itself.
func TestRandomStoreHistories(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(2, 6, 200)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			const daemon, own = 1, "-"
			w, random, objects := newStoreWorld(t, seed, 3), rand.New(rand.NewPCG(seed, 89)), append(hashes(0, 5), "./a", "./a b/c+d", "./%41")
			held := map[string]map[string]bool{"a": {}, "b": {}, own: {}}
			down := map[string]bool{}
			w.register(daemon, "a")
			w.register(daemon, "b")
			for step := range 40 {
				store := []string{"a", "b"}[random.IntN(2)]
				path := storesPath + store + "/objects"
				some := slices.DeleteFunc(slices.Clone(objects), func(string) bool { return random.IntN(2) == 0 })
				some = append(some, objects[random.IntN(len(objects))])
				hold := func(by string, holds bool) {
					for _, o := range some {
						held[by][o] = holds
					}
				}
				action := random.IntN(11)
				switch action {
				case 0, 1:
					w.call(daemon, http.StatusOK, "POST", path, objectList(some...))
					hold(store, true)
				case 2:
					w.call(daemon, http.StatusOK, "POST", path+"/withdraw", objectList(some...))
					hold(store, false)
				case 3:
					w.call(daemon, http.StatusOK, "PUT", path, strings.Join(some, "\n")+"\n")
					clear(held[store])
					hold(store, true)
				case 4:
					w.interrupt(daemon, store, strings.Join(some, "\n")+"\n")
				case 5:
					state := storeState(random.IntN(4))
					w.set(store, state)
					down[store] = state != running
					w.pass(healthDelay)
				case 6:
					w.call(daemon, http.StatusOK, "DELETE", storesPath+store, "")
					w.register(daemon, store)
					clear(held[store])
				case 7:
					if random.IntN(2) == 0 {
						_ = w.nodes[daemon].Shutdown(t.Context()) // The model has what must survive.
					}
					w.nodes[daemon].Close()
					w.start(daemon)
					w.pass(healthDelay)
				case 8:
					w.call(daemon, http.StatusOK, "POST", "/tapestry/v1/objects", objectList(some...))
					hold(own, true)
				case 9:
					w.call(daemon, http.StatusOK, "POST", "/tapestry/v1/objects/withdraw", objectList(some...))
					hold(own, false)
				case 10:
					w.pass(time.Duration(random.IntN(120)) * time.Second)
				}
				want, listed := map[string]string{}, []string(nil)
				for _, o := range objects {
					by := slices.DeleteFunc([]string{own, "a", "b"}, func(s string) bool { return down[s] || !held[s][o] })
					want[o] = cmp.Or(strings.Join(by, " "), "absent")
					if held[store][o] {
						listed = append(listed, guidOf(o))
					}
					if stores.IsPath(o) {
						by = slices.DeleteFunc(by, func(s string) bool { return s == own })
						if got := w.storeOf(random.IntN(3), o); !slices.Contains(by, got) && (len(by) > 0 || got != "absent") {
							t.Fatalf("step %d, action %d: %s leads to %s, want one of %v", step, action, o, got, by)
						}
					}
				}
				if got := w.holders(random.IntN(3), objects...); !maps.Equal(got, want) {
					t.Fatalf("step %d, action %d on %s:\n got %v\nwant %v", step, action, store, got, want)
				}
				if got := w.list(daemon, store, 3); !slices.Equal(got, slices.Sorted(slices.Values(listed))) {
					t.Fatalf("step %d, action %d: %s lists %v, want %v", step, action, store, got, listed)
				}
			}
		})
	})
}

func TestLookupsFollowTheHealthOfStores(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, object := newStoreWorld(t, 1, 3), hashes(0, 1)[0]
		w.register(0, "near", object)
		w.register(2, "far", object)
		resp, err := w.api[1].Get(base + "/tapestry/v1/objects/" + object + "/watch")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		lines := json.NewDecoder(resp.Body)
		expect := func(watched, nearest string) {
			t.Helper()
			var reply delegated.ReplicasReply
			began := time.Now()
			if err := lines.Decode(&reply); err != nil || storeNames(reply.Replicas) != watched || time.Since(began) > healthDelay {
				t.Fatalf("the watch has %q after %v, want %q; %v", storeNames(reply.Replicas), time.Since(began), watched, err)
			}
			one, redirect := w.api[0].get("/tapestry/v1/objects/"+object+"?limit=1"), w.api[0].get("/tapestry/v1/nearest/"+object)
			if nearest == "" {
				if one.status != http.StatusNotFound || redirect.status != http.StatusNotFound {
					t.Fatalf("without a store: %+v, %+v", one, redirect)
				}
				return
			}
			url := "http://" + nearest + "/" + object
			if !strings.Contains(one.body, url) || redirect.status != http.StatusFound || redirect.header.Get("Location") != url {
				t.Fatalf("want %s: %+v, %+v", url, one, redirect)
			}
		}
		expect("far near", "near")
		for _, state := range []storeState{refusing, hanging, failing, emptied, denying} {
			w.set("near", state)
			expect("far", "far")
			if got := w.call(0, http.StatusOK, "GET", storesPath+"near", ""); !strings.Contains(got, `"healthy":false`) {
				t.Errorf("status: %s", got)
			}
			if got := fmt.Sprint(w.nodes[0].Status().Conditions); !strings.Contains(got, "omit the store near") {
				t.Errorf("conditions: %s", got)
			}
			w.set("near", running)
			expect("far near", "near")
		}
		w.set("near", refusing)
		expect("far", "far")
		w.set("far", refusing)
		expect("", "")
		w.call(0, http.StatusOK, "DELETE", storesPath+"near", "")
		w.net.Partition(2)
		if got := w.holders(0, object)[object]; got != "unknown" {
			t.Errorf("with a holder that cannot be asked: %s", got)
		}
	})
}

func TestSpellingsOfAHashNameOneObject(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, sum := newStoreWorld(t, 1, 1), sha256.Sum256([]byte("blob"))
		bare, sri := fmt.Sprintf("%x", sum), "sha256-"+base64.StdEncoding.EncodeToString(sum[:])
		w.register(0, "a")
		w.call(0, http.StatusOK, "PUT", storesPath+"a/objects", "\ufeff"+bare+"  a file\r\n\r\n\\"+bare+" *another\\nfile\r\n")
		for _, name := range []string{bare, strings.ToUpper(bare), "sha256:" + bare, sri} {
			if got := w.call(0, http.StatusOK, "GET", "/tapestry/v1/objects/"+url.PathEscape(name), ""); !strings.Contains(got, `"http://a/`+bare+`"`) {
				t.Errorf("%s: %s", name, got)
			}
		}
		w.call(0, http.StatusNotFound, "GET", "/tapestry/v1/objects/1220"+bare, "")
		w.register(0, "b", strings.Repeat("f", 64))
		if resp, err := (&http.Client{Transport: &http.Transport{DialContext: w.api[0].listener.dial, DisableKeepAlives: true}}).Get(
			base + "/tapestry/v1/objects/sha256-" + strings.Repeat("/", 42) + "8="); err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
			t.Errorf("unescaped slashes: %+v, %v", resp, err)
		}
		if got := w.call(0, http.StatusOK, "POST", "/tapestry/v1/objects/withdraw", objectList(sri)); !strings.Contains(got, `"missing":1`) {
			t.Errorf("withdrawing a store's object without the store: %s", got)
		}
		if got := w.call(0, http.StatusOK, "POST", storesPath+"a/objects/withdraw", objectList(sri, "1220"+bare)); got != `{"added":0,"withdrawn":1,"missing":1,"objects":0}` {
			t.Errorf("withdrawing: %s", got)
		}
	})
}

func TestStoreRequestsAreChecked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newStoreWorld(t, 1, 1, tapestry.WithLimits(tapestry.Limits{Published: 20}))
		objects := storesPath + "a/objects"
		w.call(0, http.StatusNotFound, "POST", objects, objectList(hashes(0, 1)...))
		w.register(0, "a", hashes(0, 10)...)
		for _, route := range []string{"GET ", "GET /a", "PUT /a", "DELETE /a", "GET /a/objects", "PUT /a/objects", "POST /a/objects", "POST /a/objects/withdraw"} {
			method, path, _ := strings.Cut(route, " ")
			if r := w.api[0].request(method, "/tapestry/v1/stores"+path, ""); r.status != http.StatusUnauthorized {
				t.Errorf("%s without the token: %d", route, r.status)
			}
		}
		w.call(0, http.StatusBadRequest, "PUT", storesPath+"b", `{"url": "file:///etc/passwd"}`)
		w.call(0, http.StatusBadRequest, "PUT", storesPath+"b", `{"uri": "http://b/"}`)
		w.call(0, http.StatusConflict, "PUT", storesPath+"a", `{"url": "http://a/", "app": "other"}`)
		w.call(0, http.StatusBadRequest, "GET", objects+"?limit=0", "")
		w.call(0, http.StatusBadRequest, "GET", objects+"?limit=20001", "")
		if got := w.call(0, http.StatusBadRequest, "PUT", objects, hashes(0, 1)[0]+"\nnonsense\n"); !strings.Contains(got, "line 2") {
			t.Errorf("an invalid line: %s", got)
		}
		for _, separator := range []string{" ", "\t", "  file\x00"} {
			w.call(0, http.StatusBadRequest, "PUT", objects, strings.Join(hashes(0, 3), separator))
		}
		w.call(0, http.StatusInsufficientStorage, "PUT", objects, strings.Join(hashes(0, 21), "\n"))
		w.call(0, http.StatusInsufficientStorage, "POST", objects, objectList(hashes(10, 21)...))
		w.disks[0].Full.Store(true)
		w.call(0, http.StatusInternalServerError, "POST", objects, objectList(hashes(10, 11)...))
		w.disks[0].Full.Store(false)
		if got := w.list(0, "a", 20000); len(got) != 10 {
			t.Errorf("after refused requests, the store has %d objects", len(got))
		}
		w.call(0, http.StatusOK, "PUT", objects, strings.Join(hashes(100, 120), "\n"))
		for _, list := range []string{"", "\n", " \t\r\n\r\n", "\ufeff", "\ufeff\n", "\xff\xfe", "# none\n", "\n  # none\n", ".\n"} {
			w.call(0, http.StatusBadRequest, "PUT", objects, list)
			w.call(0, http.StatusBadRequest, "PUT", objects+"?paths=true", list)
		}
		if got := w.call(0, http.StatusOK, "PUT", objects+"?allow-empty=true", ""); got != `{"added":0,"withdrawn":20,"missing":0,"objects":0}` {
			t.Errorf("an empty list: %s", got)
		}
		for i := range 31 {
			w.register(0, fmt.Sprint("s", i))
		}
		w.call(0, http.StatusInsufficientStorage, "PUT", storesPath+"b", `{"url": "http://b/"}`)
		if got := w.call(0, http.StatusOK, "GET", "/tapestry/v1/stores", ""); strings.Count(got, `"name"`) != 32 {
			t.Errorf("stores: %s", got)
		}
	})
}

// A store adds and withdraws objects while it streams a list that it has read earlier.
func TestLaterCallsTakePrecedenceOverAReplacement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, all := newStoreWorld(t, 1, 1), hashes(0, 3)
		kept, withdrawn, added := all[0], all[1], all[2]
		w.register(0, "a", withdrawn)
		begin := func() (end func() int) {
			body, list := io.Pipe()
			status := make(chan int)
			go func() { status <- w.replace(0, "a", body) }()
			fmt.Fprintln(list, kept+"\n"+withdrawn)
			w.pass(time.Second)
			return func() int {
				list.Close()
				return <-status
			}
		}
		first, second := begin(), begin()
		w.call(0, http.StatusOK, "POST", storesPath+"a/objects", objectList(added))
		w.call(0, http.StatusOK, "POST", storesPath+"a/objects/withdraw", objectList(withdrawn))
		if a, b := first(), second(); a != http.StatusConflict || b != http.StatusOK {
			t.Errorf("statuses %d and %d", a, b)
		}
		if got, want := w.holders(0, all...), (map[string]string{kept: "a", withdrawn: "absent", added: "a"}); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestBatchLookup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, path = 10_000, "/tapestry/v1/objects/locate"
		w, all := newStoreWorld(t, 1, 2), hashes(0, limit+1)
		w.register(1, "a", all[:1500]...)
		results := map[string]int{}
		for _, result := range w.holders(0, all[:limit]...) {
			results[result]++
		}
		if want := (map[string]int{"a": 1500, "absent": limit - 1500}); !maps.Equal(results, want) {
			t.Errorf("results: %v", results)
		}
		w.call(0, http.StatusBadRequest, "POST", path, objectList(all...))
		w.call(0, http.StatusOK, "POST", path, `{"objects": []}`)
		w.call(0, http.StatusBadRequest, "POST", path, objectList(all[0], "nonsense"))
		w.call(0, http.StatusBadRequest, "POST", path+"?limit=99", objectList(all[0]))

		// Without the token, each object counts as a request.
		began := time.Now()
		time.AfterFunc(3*time.Second, func() {
			if r := w.api[0].get("/tapestry/v1/objects/" + all[0]); r.status != http.StatusOK {
				t.Errorf("a request beside the batch: %d", r.status)
			}
		})
		if r := w.api[0].request("POST", path, objectList(all[:1000]...)); strings.Count(r.body, `"found"`) != 1000 || time.Since(began) < 5*time.Second {
			t.Errorf("status %d after %v", r.status, time.Since(began))
		}
	})
}

func TestOnlyTheTokenLiftsTheRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newOverlay(t, 1)[0], delegated.Config{Token: "secret", Rate: 1})
		refused := func(header string) (count int) {
			for range 20 {
				if s.get("/tapestry/v1/node", header).status == http.StatusTooManyRequests {
					count++
				}
			}
			return count
		}
		if none, right := refused("Accept: */*"), refused(storeToken); none != 16 || right != 0 {
			t.Errorf("refused %d requests without the token, and %d with it", none, right)
		}
		if wrong, right := refused(storeToken+"2"), refused(storeToken); wrong != 20 || right != 20 {
			t.Errorf("refused %d guesses, and then %d right ones", wrong, right)
		}
	})
}

func TestStoresThatAreDownHideNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		count := sizetest.Of(4, 36, 60)
		w, objects := newStoreWorld(t, 1, count), hashes(0, count)
		w.set("down", refusing)
		for i := range count {
			w.register(i, "down", objects...)
			w.register(i, "up", objects[i])
		}
		for object, got := range w.holders(0, objects...) {
			if got != "up" {
				t.Errorf("%s: %s", object, got)
			}
		}
	})
}

func TestRedirectDoesNotDenyAStoreThatItCannotAsk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, object := newStoreWorld(t, 1, 6), hashes(0, 1)[0]
		w.call(1, http.StatusOK, "POST", "/tapestry/v1/objects", objectList(object))
		w.call(0, http.StatusNotFound, "GET", "/tapestry/v1/nearest/"+object, "")
		w.register(2, "a", object)
		stack.Of(w.nodes[2]).Overlay.Handle("/tapestry/store", overlay.Handler{Deliver: func(context.Context, overlay.Inbound) ([]byte, error) {
			return []byte("forged"), nil
		}})
		w.call(0, http.StatusServiceUnavailable, "GET", "/tapestry/v1/nearest/"+object, "")
	})
}

func TestReplacementIsPendingUntilAllIsPublished(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, own, list := newStoreWorld(t, 1, 1, tapestry.WithLimits(tapestry.Limits{Published: 20})), objectList(hashes(0, 15)...), strings.Join(hashes(15, 30), "\n")
		w.call(0, http.StatusOK, "POST", "/tapestry/v1/objects", own)
		w.register(0, "a")
		for range 2 {
			w.call(0, http.StatusAccepted, "PUT", storesPath+"a/objects", list)
			w.pass(5 * time.Second)
		}
		w.call(0, http.StatusOK, "POST", "/tapestry/v1/objects/withdraw", own)
		w.pass(2 * time.Minute)
		w.call(0, http.StatusOK, "PUT", storesPath+"a/objects", list)
		for object, got := range w.holders(0, hashes(15, 30)...) {
			if got != "a" {
				t.Errorf("%s: %s", object, got)
			}
		}
	})
}

func TestRedirectsFollowWeights(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const path, calls = "./a", 50
		w := newStoreWorld(t, 1, 4)
		names := []string{"a", "b", "c"}
		for i, name := range names {
			w.register(i, name, path)
		}
		expect := func(asker int, pause time.Duration, weights []int, shares ...float64) {
			t.Helper()
			for i, weight := range weights {
				if err := w.nodes[i].SetWeight(weight); err != nil {
					t.Fatal(err)
				}
			}
			w.pass(healthDelay)
			got := map[string]float64{}
			for range calls {
				got[w.storeOf(asker, path)]++
				w.pass(pause)
			}
			for i, share := range shares {
				if math.Abs(got[names[i]]-share*calls) > 5*math.Sqrt(calls*share*(1-share)) {
					t.Errorf("weights %v: got %v, want the shares %v", weights, got, shares)
				}
			}
		}
		expect(3, 13*time.Second, []int{100, 900, 0}, 0.1, 0.9, 0) // A quiet server must be probed first.
		expect(0, 100*time.Millisecond, []int{0, 0, 1}, 0, 0, 1)
		w.set("c", refusing)
		expect(3, 100*time.Millisecond, nil, 0.5, 0.5, 0)
	})
}
