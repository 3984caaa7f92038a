package delegated_test

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

var loadTime = flag.Duration("load", 3*time.Second, "how long TestManyClients asks")

const manyClients = 200

// patience is how long a test in real time waits for something that must happen.
const patience = 10 * time.Minute

// loaded starts a small overlay on this machine. It returns the URL of one node's service and
// some content that is provided.
func loaded(t *testing.T) (url string, content []cid.Cid) {
	t.Helper()
	nodes := nodetest.Overlay(t, p2ptest.Loopback(t, 1, 3, tapestry.HostOptions(tapestry.DefaultMaxLinks)), nil)
	for i := range 50 {
		content = append(content, named(t, fmt.Sprint("content ", i)))
		for _, n := range nodes[1:] {
			if err := n.Routing().Provide(t.Context(), content[i], true); err != nil {
				t.Fatal(err)
			}
		}
	}
	handler, err := delegated.New(nodes[0], delegated.Config{Rate: -1, Token: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	listener, err := delegated.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := delegated.NewServer(handler)
	stopped := make(chan error)
	go func() { stopped <- server.Serve(listener) }()
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		<-stopped
	})
	return "http://" + listener.Addr().String(), content
}

// Many clients ask at once, and some of them do harm. The others still get answers, and memory
// does not keep growing. To run it for a minute: go test ./delegated -run TestManyClients -load
// 60s -v.
func TestManyClients(t *testing.T) {
	url, content := loaded(t)
	ctx, cancel := context.WithTimeout(t.Context(), *loadTime)
	defer cancel()
	before := heap()
	var bad, good sync.WaitGroup
	for name, harm := range map[string]func(net.Conn) error{"slow": readNothing(content[0]), "half open": sayHalf, "huge": sendHuge, "garbage": sendGarbage} {
		bad.Go(func() {
			if err := harmBy(t.Context(), url, harm); err != nil {
				t.Errorf("a client that is %s: %v", name, err)
			}
		})
	}
	times := make([][]time.Duration, manyClients)
	transport := &http.Transport{MaxIdleConnsPerHost: manyClients}
	defer transport.CloseIdleConnections()
	for i := range manyClients {
		good.Go(func() {
			times[i] = askOn(t, ctx, &http.Client{Transport: transport}, url, content, i)
		})
	}
	good.Wait()
	bad.Wait()
	transport.CloseIdleConnections()
	grown := heap() - before
	demandBoth(t, url, content)
	all := slices.Sorted(func(yield func(time.Duration) bool) {
		for _, d := range slices.Concat(times...) {
			if !yield(d) {
				return
			}
		}
	})
	if len(all) < manyClients {
		t.Fatalf("%d answers in %v", len(all), *loadTime)
	}
	t.Logf("%d clients, %d answers in %v, %.0f a second: p50 %v, p99 %v; %d KiB of heap more than before",
		manyClients, len(all), *loadTime, float64(len(all))/loadTime.Seconds(), all[len(all)/2], all[len(all)*99/100], grown>>10)
	if grown > 64<<20 {
		t.Errorf("the heap has grown by %d MiB", grown>>20)
	}
}

// heap returns how many bytes are in use after garbage collection.
func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // pools keep their contents for one more collection
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// askOn asks for one content after the other until ctx ends, and at least once. It returns how
// long each answer took. On a machine that is this busy, a node may pass for dead, so that an
// answer lacks one of the two providers.
func askOn(t *testing.T, ctx context.Context, c *http.Client, url string, content []cid.Cid, i int) (times []time.Duration) {
	for len(times) == 0 || ctx.Err() == nil {
		i++
		began := time.Now()
		if n, err := countProviders(t, c, url, content[i%len(content)], i%2 == 0); n == 0 || err != nil {
			t.Errorf("%d providers: %v", n, err)
			return times
		}
		times = append(times, time.Since(began))
	}
	return times
}

// demandBoth waits until both providers of all content are named, now that nothing else is asked.
func demandBoth(t *testing.T, url string, content []cid.Cid) {
	t.Helper()
	late := time.Now().Add(patience)
	for i := 0; i < len(content); {
		n, err := countProviders(t, http.DefaultClient, url, content[i], i%2 == 0)
		switch {
		case n == 2 && err == nil:
			i++
		case err != nil || time.Now().After(late):
			t.Fatalf("%d providers after the load: %v", n, err)
		default:
			<-time.After(100 * time.Millisecond)
		}
	}
}

// countProviders asks who has some content, and returns how many are named.
func countProviders(t *testing.T, c *http.Client, url string, of cid.Cid, inLines bool) (int, error) {
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/routing/v1/providers/"+of.String(), nil)
	if err != nil {
		return 0, err
	}
	if inLines {
		r.Header.Set("Accept", "application/x-ndjson")
	}
	resp, err := c.Do(r)
	if err != nil {
		return 0, err
	}
	body, err := io.ReadAll(resp.Body)
	if err = errors.Join(err, resp.Body.Close()); err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return strings.Count(string(body), `"Schema"`), err
}

// harmBy runs harm on a connection of its own, which has a deadline.
func harmBy(ctx context.Context, url string, harm func(net.Conn) error) error {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	return harm(c)
}

// readNothing asks for long answers and does not read them.
func readNothing(content cid.Cid) func(net.Conn) error {
	return func(c net.Conn) error {
		for range 100 {
			if _, err := fmt.Fprintf(c, "GET /routing/v1/providers/%s HTTP/1.1\r\nHost: x\r\nAccept: application/x-ndjson\r\n\r\n", content); err != nil {
				return err
			}
		}
		return nil
	}
}

// sayHalf sends half of a header. The server must close the connection.
func sayHalf(c net.Conn) error {
	if _, err := io.WriteString(c, "GET /routing/v1/providers/x HTTP/1.1\r\nHost:"); err != nil {
		return err
	}
	_, err := io.ReadAll(c)
	return err // a deadline means that the server has not closed the connection
}

// sendHuge sends an endless body. The server must refuse it after a small part.
func sendHuge(c net.Conn) error {
	const size = 1 << 40
	_, err := fmt.Fprintf(c, "POST /tapestry/v1/objects HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer secret\r\nContent-Length: %d\r\n\r\n{\"app\":\"", size)
	if err != nil {
		return err
	}
	sent := make(chan int64)
	go func() {
		n, _ := io.CopyN(c, endless{}, size) // until the server closes the connection
		sent <- n
	}()
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return err
	}
	resp.Body.Close()
	c.Close()
	if n := <-sent; resp.StatusCode != http.StatusRequestEntityTooLarge || n > 64<<20 {
		return fmt.Errorf("%d after %d bytes", resp.StatusCode, n)
	}
	return nil
}

type endless struct{}

func (endless) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = 'a'
	}
	return len(p), nil
}

// sendGarbage sends random bytes. The server must refuse them or close the connection.
func sendGarbage(c net.Conn) error {
	garbage := make([]byte, 1<<16)
	if _, err := rand.Read(garbage); err != nil {
		return err
	}
	_, _ = c.Write(garbage) // the server may close the connection before the end
	answer, _ := io.ReadAll(c)
	if len(answer) > 0 && !strings.HasPrefix(string(answer), "HTTP/1.1 400") && !strings.HasPrefix(string(answer), "HTTP/1.1 431") {
		return fmt.Errorf("answered with %q", answer)
	}
	return nil
}
