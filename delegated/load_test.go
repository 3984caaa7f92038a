package delegated_test

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
)

// loadConfig turns off the rate limit, because all clients of a load test share one address.
var loadConfig = delegated.Config{Rate: -1, Token: "secret"}

// A dialer connects to the service under test.
type dialer func(ctx context.Context, network, addr string) (net.Conn, error)

// This test measures the heap, so it must not run in parallel with others.
func TestManyClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 3)
		checkUnderLoad(t, serve(t, nodes[0], loadConfig).listener.dial, nodes[1:], 10)
	})
}

// checkUnderLoad has 200 concurrent clients send the given number of requests each, beside four
// abusive clients. Every response must list all providers, and the heap must not keep growing.
func checkUnderLoad(t *testing.T, dial dialer, providers []*tapestry.Node, requests int) {
	const clients = 200
	content := provideContent(t, providers)
	before := heapInUse()
	var running sync.WaitGroup
	for name, abuse := range map[string]func(net.Conn) error{"slow": readNothing(content[0]), "half open": sendPartialHeader, "huge": sendHuge, "garbage": sendGarbage} {
		running.Go(func() {
			if err := onNewConn(t.Context(), dial, abuse); err != nil {
				t.Errorf("%s client: %v", name, err)
			}
		})
	}
	client := &http.Client{Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: clients}}
	latencies, start := make([]time.Duration, clients*requests), time.Now()
	for c := range clients {
		running.Go(func() {
			for i := range requests {
				sent := time.Now()
				if n, err := countProviders(t.Context(), client, content[(c+i)%len(content)], (c+i)%2 == 0); n != len(providers) || err != nil {
					t.Errorf("got %d providers, %v; want %d", n, err, len(providers))
					return
				}
				latencies[c*requests+i] = time.Since(sent)
			}
		})
	}
	running.Wait()
	client.CloseIdleConnections()
	took, grown := time.Since(start), heapInUse()-before
	slices.Sort(latencies)
	t.Logf("%d responses in %v: p50 %v, p99 %v; the heap has grown by %d MiB",
		len(latencies), took, latencies[len(latencies)/2], latencies[len(latencies)*99/100], grown>>20)
	if grown > 64<<20 {
		t.Errorf("the heap has grown by %d MiB", grown>>20)
	}
}

// provideContent has every node provide the same 50 CIDs, and returns them.
func provideContent(t *testing.T, nodes []*tapestry.Node) (content []cid.Cid) {
	for i := range 50 {
		content = append(content, cidOf(t, fmt.Sprint("content ", i)))
		for _, n := range nodes {
			if err := n.Routing().Provide(t.Context(), content[i], true); err != nil {
				t.Fatal(err)
			}
		}
	}
	return content
}

// heapInUse returns the size of the live heap in bytes.
func heapInUse() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // sync.Pool contents survive one collection
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// countProviders returns how many providers the service lists for a CID.
func countProviders(ctx context.Context, c *http.Client, of cid.Cid, ndjson bool) (int, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, base+"/routing/v1/providers/"+of.String(), nil)
	if err != nil {
		return 0, err
	}
	if ndjson {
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

// onNewConn runs client on a connection of its own. The deadline only keeps a test from hanging.
func onNewConn(ctx context.Context, dial dialer, client func(net.Conn) error) error {
	c, err := dial(ctx, "tcp", "")
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(10 * time.Minute)); err != nil {
		return err
	}
	return client(c)
}

// readNothing returns a client that sends many requests and never reads the responses.
func readNothing(content cid.Cid) func(net.Conn) error {
	return func(c net.Conn) error {
		for range 100 {
			_, err := fmt.Fprintf(c, "GET /routing/v1/providers/%s HTTP/1.1\r\nHost: x\r\nAccept: application/x-ndjson\r\n\r\n", content)
			if errors.Is(err, io.ErrClosedPipe) {
				return nil // a pipe has no buffer: the write blocked until the server hung up
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// sendPartialHeader sends an incomplete request header. The server must close the connection.
func sendPartialHeader(c net.Conn) error {
	if _, err := io.WriteString(c, "GET /routing/v1/providers/x HTTP/1.1\r\nHost:"); err != nil {
		return err
	}
	_, err := io.ReadAll(c)
	return err // a timeout here means that the server kept the connection open
}

// sendHuge sends a body of 1 TiB. The server must reject it after reading a small part.
func sendHuge(c net.Conn) error {
	const size int64 = 1 << 40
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
	go c.Write(garbage) // the server may respond and close the connection before the end
	answer, _ := io.ReadAll(c)
	if len(answer) > 0 && !strings.HasPrefix(string(answer), "HTTP/1.1 400") && !strings.HasPrefix(string(answer), "HTTP/1.1 431") {
		return fmt.Errorf("answered with %q", answer)
	}
	return nil
}
