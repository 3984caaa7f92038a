package service_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// bubble runs test in virtual time. From the zone "home", "near" is 4 ms away and "far" is 40 ms.
func bubble(t *testing.T, test func(*testing.T, *tapestrytest.Overlay)) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		o.SetRTT("home", "near", 4*time.Millisecond)
		o.SetRTT("home", "far", 40*time.Millisecond)
		o.SetRTT("near", "far", 40*time.Millisecond)
		test(t, o)
	})
}

func sleep(d time.Duration) {
	time.Sleep(d) // bubble: virtual time of the calling test
}

func listen(t *testing.T, n *tapestry.Node, opts ...service.ListenOption) *service.Listener {
	t.Helper()
	l, err := service.Listen(t.Context(), n, "weather", opts...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func dial(t *testing.T, d *service.Dialer) net.Conn {
	t.Helper()
	c, err := d.DialContext(t.Context(), "tcp", "weather:80")
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// echo serves l until it is closed.
func echo(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			io.Copy(c, c)
		}()
	}
}

// serveHTTP starts a replica that responds with name and the request's body after 5 ms.
func serveHTTP(t *testing.T, n *tapestry.Node, name string, opts ...service.ListenOption) *service.Listener {
	l := listen(t, n, opts...)
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		select {
		case <-time.After(5 * time.Millisecond): // bubble: the calling test's
		case <-r.Context().Done():
		}
		io.WriteString(w, name+string(body))
	}))
	return l
}

// A load sends 1000 requests a second, however long they take.
type load struct {
	cancel  func()
	running sync.WaitGroup
	mu      sync.Mutex
	results []result
}

type result struct {
	began, ended time.Time
	by           string
	err          error
}

// startLoad starts requests with the given method. The body of a POST cannot be sent twice.
func startLoad(d *service.Dialer, method string) *load {
	ctx, cancel := context.WithCancel(context.Background())
	l, client := &load{cancel: cancel}, &http.Client{Transport: d.Transport()}
	l.running.Go(func() {
		for ; ctx.Err() == nil; sleep(time.Millisecond) {
			l.running.Go(func() {
				r := result{began: time.Now()}
				r.by, r.err = request(client, method)
				r.ended = time.Now()
				l.mu.Lock()
				defer l.mu.Unlock()
				l.results = append(l.results, r)
			})
		}
	})
	return l
}

func request(client *http.Client, method string) (by string, err error) {
	var body io.Reader
	if method == http.MethodPost {
		body = io.MultiReader(strings.NewReader("+body"))
	}
	req, _ := http.NewRequest(method, "http://weather/today", body)
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	by, complete := strings.CutSuffix(string(text), "+body")
	if err == nil && body != nil && !complete {
		err = io.ErrUnexpectedEOF
	}
	return by, err
}

func (l *load) stop() []result {
	l.cancel()
	l.running.Wait()
	return l.results
}

// shares returns each replica's percentage of the results, none of which may be a failure.
func shares(t *testing.T, results []result) map[string]float64 {
	t.Helper()
	all := map[string]float64{}
	for _, r := range results {
		if r.err != nil {
			t.Fatalf("request at %v failed after %v: %v", r.began, r.ended.Sub(r.began), r.err)
		}
		all[r.by] += 100 / float64(len(results))
	}
	return all
}

// measure runs a load for the given time, and returns the shares.
func measure(t *testing.T, d *service.Dialer, duration time.Duration) map[string]float64 {
	t.Helper()
	l := startLoad(d, http.MethodPost)
	sleep(duration)
	return shares(t, l.stop())
}
