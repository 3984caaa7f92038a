package delegated

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/boxo/routing/http/server"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
)

const someCID = "/routing/v1/providers/bafkreidcd7frenco2m6ch7mny63wztgztv3q6fctaffgowkro6kljre5ei"

// fakeLookup is a stub for LocateObject. It yields the given number of servers, each expiring after
// ttl, and then err if that is not nil.
type fakeLookup struct {
	servers int
	ttl     time.Duration
	err     error
	yielded int // number of servers yielded so far
}

func (s *fakeLookup) locate(context.Context, tapestry.GUID, tapestry.AppID, ...tapestry.LocateOption) iter.Seq2[tapestry.Replica, error] {
	return func(yield func(tapestry.Replica, error) bool) {
		for i := range s.servers {
			s.yielded++
			r := tapestry.Replica{Peer: peer.AddrInfo{ID: peer.ID("\x00\x01" + string(rune('a'+i%26)))}, Expires: time.Now().Add(s.ttl)}
			if s.ttl == 0 {
				r.Expires = time.Time{}
			}
			if !yield(r, nil) {
				return
			}
		}
		if s.err != nil {
			yield(tapestry.Replica{}, s.err)
		}
	}
}

func (s *fakeLookup) get(form string) *httptest.ResponseRecorder {
	h := withResultInfo(server.Handler(&router{locate: s.locate}, server.WithRecordsLimit(MaxRecords),
		server.WithStreamingRecordsLimit(MaxStreamed), server.WithPrometheusRegistry(prometheus.NewRegistry())), http.StatusUnprocessableEntity)
	r := httptest.NewRequest(http.MethodGet, someCID, nil)
	r.Header.Set("Accept", form)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// A response holds a limited number of records, and the lookup stops when that limit is reached.
func TestProvidersRecordLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for form, limit := range map[string]int{"application/json": MaxRecords, "application/x-ndjson": MaxStreamed} {
			s := &fakeLookup{servers: 5000, ttl: time.Minute}
			w := s.get(form)
			if got := strings.Count(w.Body.String(), `"Schema"`); got != limit || s.yielded > limit+1 {
				t.Errorf("%s: %d records of %d yielded, want %d", form, got, s.yielded, limit)
			}
			s.servers = limit - 1
			if got := strings.Count(s.get(form).Body.String(), `"Schema"`); got != limit-1 {
				t.Errorf("%s: %d records of %d", form, got, limit-1)
			}
		}
	})
}

// A lookup that fails before its first result produces an error status. A lookup that fails later
// returns the results found so far.
func TestProvidersLookupErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, test := range []struct {
			err    error
			status int
			retry  string
		}{
			{tapestry.ErrNotFound, 200, ""}, {tapestry.ErrUnknown, 503, "1"}, {tapestry.ErrIncomplete, 503, "1"},
			{tapestry.ErrNotJoined, 503, "1"},
			{&tapestry.BusyError{RetryAfter: 3 * time.Second}, 503, "3"}, {context.DeadlineExceeded, 504, ""},
			{&tapestry.LimitError{RetryAfter: time.Minute}, 503, "60"}, {new(tapestry.LimitError), 503, ""},
			{errors.New("x"), 500, ""},
		} {
			for _, form := range []string{"application/json", "application/x-ndjson"} {
				w := (&fakeLookup{err: &tapestry.OpError{Op: "locate", Err: test.err}}).get(form)
				if w.Code != test.status || w.Header().Get("Retry-After") != test.retry {
					t.Errorf("%v as %s: %d, Retry-After %q", test.err, form, w.Code, w.Header().Get("Retry-After"))
				}
			}
		}
		w := (&fakeLookup{servers: 3, ttl: time.Minute, err: tapestry.ErrUnknown}).get("application/x-ndjson")
		if w.Code != 200 || strings.Count(w.Body.String(), `"Schema"`) != 3 {
			t.Errorf("after three were found: %d %s", w.Code, w.Body)
		}
	})
}

// A response may be cached only until the earliest lease of its records expires.
func TestProvidersCacheControl(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for left, want := range map[time.Duration]string{
			105*time.Second + 900*time.Millisecond: "public, max-age=90, stale-while-revalidate=15, stale-if-error=15",
			10*time.Second + 900*time.Millisecond:  "public, max-age=5, stale-while-revalidate=5, stale-if-error=5",
			time.Second + 900*time.Millisecond:     "public, max-age=1, stale-while-revalidate=0, stale-if-error=0",
			0:                                      "no-cache",
		} {
			for _, form := range []string{"application/json", "application/x-ndjson"} {
				if got := (&fakeLookup{servers: 2, ttl: left}).get(form).Header().Get("Cache-Control"); got != want {
					t.Errorf("%v left, as %s: %s, want %s", left, form, got, want)
				}
			}
		}
	})
}

func TestClientOfGroupsAddressesByPrefix(t *testing.T) {
	of := func(addr string) string {
		return clientOf(&http.Request{RemoteAddr: addr}).String()
	}
	for addr, want := range map[string]string{
		"192.0.2.1:80": "192.0.2.1/32", "[::ffff:192.0.2.1]:80": "192.0.2.1/32",
		"[2001:db8:1:2:3::4]:80": "2001:db8:1:2::/64", "[fe80::1%eth0]:80": "fe80::/64", "pipe": "invalid Prefix",
	} {
		if got := of(addr); got != want {
			t.Errorf("%s: %s, want %s", addr, got, want)
		}
	}
}

// Each record is flushed to the client as soon as it is found, with or without compression.
func TestProvidersAreStreamed(t *testing.T) {
	compress, err := newCompressor()
	if err != nil {
		t.Fatal(err)
	}
	for _, encoding := range []string{"identity", "gzip"} {
		more := make(chan struct{})
		slow := func(context.Context, tapestry.GUID, tapestry.AppID, ...tapestry.LocateOption) iter.Seq2[tapestry.Replica, error] {
			return func(yield func(tapestry.Replica, error) bool) {
				r := tapestry.Replica{Peer: peer.AddrInfo{ID: "\x00\x01a"}, Expires: time.Now().Add(time.Minute)}
				if yield(r, nil) {
					<-more
					yield(r, nil)
				}
			}
		}
		s := httptest.NewServer(compress(withResultInfo(server.Handler(&router{locate: slow}, server.WithPrometheusRegistry(prometheus.NewRegistry())), http.StatusUnprocessableEntity)))
		r, err := http.NewRequest(http.MethodGet, s.URL+someCID, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Accept", "application/x-ndjson")
		r.Header.Set("Accept-Encoding", encoding)
		resp, err := (&http.Transport{DisableCompression: true}).RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		body := io.Reader(resp.Body)
		if encoding == "gzip" {
			if body, err = gzip.NewReader(resp.Body); err != nil {
				t.Fatal(err)
			}
		}
		lines := bufio.NewScanner(body)
		if !lines.Scan() || !strings.Contains(lines.Text(), "Schema") {
			t.Fatalf("%s: %q, %v", encoding, lines.Text(), lines.Err())
		}
		close(more) // the first record has arrived, so let the lookup continue
		if !lines.Scan() || lines.Scan() || lines.Err() != nil {
			t.Errorf("%s: %q, %v", encoding, lines.Text(), lines.Err())
		}
		resp.Body.Close()
		s.Close()
	}
}

func TestProvidersReportIncompleteList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for form, limit := range map[string]int{typeJSON: MaxRecords, typeNDJSON: MaxStreamed} {
			for s, want := range map[fakeLookup]string{
				{err: tapestry.ErrNotFound}:               "",
				{servers: 1}:                              "",
				{servers: limit - 1}:                      "",
				{servers: limit + 1}:                      "true",
				{servers: 3, err: tapestry.ErrIncomplete}: "true",
			} {
				w := s.get(form)
				got := w.Result().Header.Get(headerIncomplete) + w.Result().Trailer.Get(headerIncomplete)
				records := strings.Count(w.Body.String(), `"Schema"`)
				if w.Code != http.StatusOK || got != want || records != min(s.servers, limit) {
					t.Errorf("%s, %+v: status %d, %d records, incomplete %q, want %q", form, s, w.Code, records, got, want)
				}
			}
		}
	})
}
