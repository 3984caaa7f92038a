package control

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// freezing returns a client whose daemon sends only head in response to a request, and answers
// probes until the given time.
func freezing(timeout time.Duration, head string, at time.Time) *Client {
	c := NewClient("socket", timeout)
	c.http.Transport = &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			r, err := http.ReadRequest(bufio.NewReader(server))
			go io.Copy(io.Discard, server)
			if err == nil && r.URL.Path != "/v1/probe" {
				io.WriteString(server, head)
			} else if time.Now().Before(at) {
				io.WriteString(server, "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
			}
		}()
		return client, nil
	}}
	return c
}

func TestOnlyFrozenDaemonTimesOut(t *testing.T) {
	const timeout = 3 * time.Second
	for name, request := range map[string]func(context.Context, *Client) error{
		"download": func(ctx context.Context, c *Client) error { return c.Download(ctx, DownloadRequest{}, nil) },
		"hints": func(ctx context.Context, c *Client) error {
			_, err := c.Hints(ctx, HintsRequest{})
			return err
		},
		"fetch": func(ctx context.Context, c *Client) error {
			body, _, err := c.Fetch(ctx, tapestry.GUID{})
			if err != nil {
				return err
			}
			defer body.Close()
			_, err = io.ReadAll(body)
			return err
		},
	} {
		for _, head := range []string{"", "HTTP/1.1 200 OK\r\nFetched: {}\r\nContent-Length: 99\r\n\r\n"} {
			for _, alive := range []time.Duration{0, 10 * timeout} {
				synctest.Test(t, func(t *testing.T) {
					frozen := time.Now().Add(alive)
					err := request(t.Context(), freezing(timeout, head, frozen))
					if took := time.Since(frozen); CodeOf(err) != Timeout || took < timeout || took > 2*timeout {
						t.Errorf("%s, head %q, alive for %v: %v after %v", name, head, alive, err, took)
					}
				})
			}
		}
	}
}
