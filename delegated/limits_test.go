package delegated_test

import (
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multibase"
	"github.com/multiformats/go-multihash"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

const objectsPath, withToken = "/tapestry/v1/objects", "Authorization: Bearer secret"

// serveWrites starts a service that accepts guests and the token.
func serveWrites(t *testing.T) *service {
	n := newOverlay(t, 1, tapestry.WithGuests(4000), tapestry.WithDatastore(nodetest.NewDisk()))[0]
	return serve(t, n, delegated.Config{Token: "secret"})
}

// This test is not parallel, because it counts the allocations of the process.
func TestExcessiveInputIsRejectedCheaply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, many := serveWrites(t), strings.Repeat
		digits, lookup := many("2", 8000), "/routing/v1/providers/"+cidOf(t, "a").String()
		for _, c := range []struct {
			method, path, body string
			status             int
			want               string
		}{
			{"GET", "/routing/v1/providers/z" + digits, "", 422, "too long"},
			{"GET", "/routing/v1/peers/b" + digits, "", 422, "too long"},
			{"GET", "/routing/v1/dht/closest/peers/Qm" + digits, "", 422, "too long"},
			{"GET", "/routing/v1/ipns/k" + digits, "", 400, "too long"},
			{"PUT", "/routing/v1/ipns/k" + digits, "", 400, "too long"},
			{"GET", "/routing/v1/" + digits, "", 400, "not a path"},
			{"GET", lookup + "?filter-addrs=a" + many(",a", 63), "", 200, "Providers"},
			{"GET", lookup + "?filter-addrs=a" + many(",a", 64), "", 422, "at most 64"},
			{"GET", lookup + "?filter-protocols=" + many("%2C", 64), "", 422, "at most 64"},
			{"GET", objectsPath + "/" + digits, "", 400, "too long"},
			{"GET", objectsPath + "/0xz" + digits + "/watch", "", 400, "too long"},
			{"POST", objectsPath, `{"objects":["z` + digits + `"]}`, 400, "too long"},
			{"POST", objectsPath, `{"objects":["` + many("\xff", 4e6) + `"]}`, 400, "one value"},
			{"POST", objectsPath, `{"objects":[` + many(`"",`, 1e6) + `""]}`, 400, "at most 20000"},
			{"POST", objectsPath, `{"` + digits + `":1}`, 400, "unknown field"},
			{"PUT", providePath, `{"Providers":[` + many("{},", 1e6) + `{}]}`, 400, "at most 1000"},
			{"PUT", providePath, `{"x":[` + many("["+many("0,", 900)+"0],", 900) + `0]}`, 400, "empty values"},
			{"PUT", providePath, `{"x":` + many("[", 4e6), 400, "nesting"},
			{"PUT", providePath, `{"Providers":[{"Signature":"z` + digits + `"}]}`, 400, "too long"},
			{"PUT", providePath, `{"Providers":[{"Schema":"bitswap","Payload":{"ID":"Qm` + digits + `"}}]}`, 403, "too long"},
		} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			r := s.request(c.method, c.path, c.body, withToken, "Accept-Encoding: identity")
			runtime.ReadMemStats(&after)
			allocated := after.TotalAlloc - before.TotalAlloc
			if r.status != c.status || !strings.Contains(r.body, c.want) || len(r.body) > 1100 || allocated > 2<<20 {
				t.Errorf("%s %.40s %.40q: %d %.200s (%d bytes); allocated %d bytes", c.method, c.path, c.body, r.status, r.body, len(r.body), allocated)
			}
		}
	})
}

func TestLargeValidInputIsAccepted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serveWrites(t)
		g, _ := newGuest(t, s, 1, "/ip4/203.0.113.5/tcp/4001")
		g.info.Addrs = append(g.info.Addrs, multiaddr.StringCast("/dns/ignored"+strings.Repeat("a", 512)))
		var content []cid.Cid
		var names []string
		for encoding, size := range map[multibase.Encoding]int{multibase.Base58BTC: 128, multibase.Base36: 128, multibase.Base32: 2048} {
			inlined, err := multihash.Encode(make([]byte, size), multihash.IDENTITY)
			if err != nil {
				t.Fatal(err)
			}
			c := cid.NewCidV1(cid.Raw, inlined)
			content, names = append(content, c), append(names, c.Encode(multibase.MustNewEncoder(encoding)))
		}
		for i := range 400 {
			content = append(content, cidOf(t, fmt.Sprint(i)))
		}
		if r := s.request("PUT", "/routing/v1/providers", g.signedRequest(content, time.Hour)); r.status != http.StatusOK {
			t.Fatalf("%d %s", r.status, r.body)
		}
		for _, name := range names {
			for _, path := range []string{providePath, objectsPath + "/"} {
				if r := s.get(path + name); !strings.Contains(r.body, "203.0.113.5") || strings.Contains(r.body, "ignored") {
					t.Errorf("%s%.20s: %d %s", path, name, r.status, r.body)
				}
			}
		}
	})
}

// Stalled large bodies delay other large ones of their class, for longer than the read timeout, but
// fail none.
func TestLargeBodiesAreQueued(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serveWrites(t)
		var stalled sync.WaitGroup
		defer stalled.Wait()
		padding := strings.Repeat(" ", 100_000)
		for range 4 {
			c, err := s.listener.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			stalled.Go(func() {
				fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: test\r\n%s\r\nContent-Length: %d\r\n\r\n%s", objectsPath, withToken, 4<<20, padding)
			})
		}
		synctest.Wait()
		list := func(n int) string {
			return `{"objects":[` + strings.Repeat(fmt.Sprintf(",%q", cidOf(t, "a")), n)[1:] + `]}`
		}
		for _, c := range []struct {
			method, path, body, header string
			delay                      time.Duration
		}{
			{"POST", objectsPath, list(1), withToken, 0},
			{"PUT", providePath, padding + "{}", "Accept: */*", 0},
			{"POST", objectsPath, list(delegated.MaxObjects), withToken, 20 * time.Second},
		} {
			began := time.Now()
			r := s.request(c.method, c.path, c.body, c.header)
			if took := time.Since(began).Round(10 * time.Second); r.status != http.StatusOK || took != c.delay {
				t.Errorf("%s of %d bytes: %d %s after %v, want %v", c.method, len(c.body), r.status, r.body, took, c.delay)
			}
		}
	})
}

func TestUnknownMethodsShareOneSeries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		s := serve(t, newOverlay(t, 1)[0], delegated.Config{Registry: registry})
		for i := range 5 {
			s.request(fmt.Sprint("M", i), fmt.Sprint(providePath, i), "")
		}
		if got := requestCounts(t, registry); len(got) != 1 || got[0] != "OTHER /routing/v1/providers/{cid} 501: 5" {
			t.Errorf("series: %q", got)
		}
	})
}

func TestCompressionIsSkippedUnderLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serveWrites(t)
		for busy := range 34 {
			r := s.get(providePath+cidOf(t, "a").String(), "Accept-Encoding: gzip")
			if compressed := r.header.Get("Content-Encoding") != ""; r.status != http.StatusOK || compressed != (busy < 32) {
				t.Errorf("beside %d requests: %d %v", busy, r.status, r.header)
			}
			synctest.Wait()
			c, err := s.listener.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			fmt.Fprintf(c, "PUT %s HTTP/1.1\r\nHost: test\r\nContent-Length: 1\r\n\r\n", providePath)
			synctest.Wait()
		}
	})
}
