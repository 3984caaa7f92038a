package tunnel_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func TestProxyReachesOnlyServices(t *testing.T) {
	t.Parallel()
	web := func(name string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, name, r.RequestURI, r.Header.Get("Proxy-Authorization"))
		}))
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	o := newOverlay(t)
	server, client := newHost(t, o), newHost(t, o)
	direct := web("a")
	server.configure("expose a="+direct, "expose b="+web("b"))
	server.await("is published")
	server.await("is published")
	client.configure("proxy 0")
	address := client.await("proxy at ")
	if !strings.HasPrefix(address, "127.0.0.1:") {
		t.Errorf("the proxy listens at %s", address)
	}
	// expect takes the server's name for each host, or "" if the request must fail.
	expect := func(want map[string]string) {
		t.Helper()
		for _, scheme := range []string{"socks5h", "http"} {
			c := http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: scheme, Host: address, User: url.User("me")})}}
			defer c.CloseIdleConnections()
			for host, name := range want {
				resp, err := c.Get("http://" + host + "/p?q;r")
				body := ""
				if err == nil {
					body = string(must(io.ReadAll(resp.Body)))
					resp.Body.Close()
				}
				if (name == "" && err == nil && resp.StatusCode == http.StatusOK) || (name != "" && body != name+"/p?q;r") {
					t.Errorf("%s through %s: %q, %v; want server %q", host, scheme, body, err, name)
				}
			}
		}
	}
	expect(map[string]string{"a": "a", "B.:8080": "b", "c": "", direct: "", strings.Replace(direct, "127.0.0.1", "localhost", 1): ""})
	client.configure("proxy 0", "name a peer="+server.id.String())
	expect(map[string]string{"a": "a", "b": ""})
	client.configure("proxy 0", "name a peer="+client.id.String(), "name b")
	expect(map[string]string{"a": "", "b": "b"})
	client.configure("proxy 0", "name []")
	expect(map[string]string{"a": "", "b": ""})
	client.configure("proxy 0", "connect b=0 peer="+client.id.String())
	expect(map[string]string{"a": "a", "b": "", "B.": ""})
}

func TestProxyHandshakes(t *testing.T) {
	t.Parallel()
	h := newHost(t, newOverlay(t))
	h.configure("proxy 0")
	address := h.await("proxy at ")
	expose(t, h.Forwarder, backend(t, echoAtEOF).Addr().String(), "").await("is published")
	const (
		connect   = "CONNECT svc:22 HTTP/1.1\r\nHost: svc:22\r\n\r\n"
		connected = "HTTP/1.1 200 OK\r\n\r\n"
		greeting  = "\x05\x01\x00"
	)
	for request, want := range map[string]string{
		connect + "early": connected + "early",
		greeting + "\x05\x01\x00\x03\x03svc\x00\x16early": "\x05\x00\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00early",
		greeting + "\x05\x02\x00\x03\x03svc\x00\x16":      "\x05\x00\x05\x07", // BIND
		greeting + "\x05\x01\x00\x03\x00\x00\x16":         "\x05\x00\x05\x02", // an empty name
		greeting + "\x05\x01\x00\x09":                     "\x05\x00\x05\x08",
		"\x05\x00":                                        "\x05\xff",
		"GET / HTTP/1.1\r\nHost: svc\r\n\r\n":             "HTTP/1.1 400",
		"CONNECT " + address + " HTTP/1.0\r\n\r\n":        "HTTP/1.0 403",
	} {
		c := must(net.Dial("tcp", address)).(*net.TCPConn)
		io.WriteString(c, request)
		c.CloseWrite()
		if got, err := io.ReadAll(c); !strings.HasPrefix(string(got), want) {
			t.Errorf("%q: got %q, %v; want %q", request, got, err, want)
		}
		c.Close()
	}
	c := must(net.Dial("tcp", address))
	io.WriteString(c, connect)
	must(io.ReadFull(c, make([]byte, len(connected))))
	h.configure("proxy 0", "name other")
	expectReset(t, c)
}

// HTTP/1.0 has no chunks, so only a reset can mark a truncated response.
func TestProxyResetsTruncatedResponse(t *testing.T) {
	ostest.SkipInWine(t, "the error of a reset that has arrived before the read")
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "part")
		http.NewResponseController(w).Flush()
		if r.URL.Path == "/truncated" {
			panic(http.ErrAbortHandler)
		}
	}))
	defer server.Close()
	h := newHost(t, newOverlay(t))
	h.configure("proxy 0")
	address := h.await("proxy at ")
	expose(t, h.Forwarder, server.Listener.Addr().String(), "").await("is published")
	for _, path := range []string{"whole", "truncated"} {
		c := must(net.Dial("tcp", address))
		fmt.Fprintf(c, "GET http://svc/%s HTTP/1.0\r\n\r\n", path)
		got, err := io.ReadAll(c)
		if whole := err == nil && strings.HasSuffix(string(got), "part"); whole != (path == "whole") {
			t.Errorf("%s: %q, %v", path, got, err)
		}
		c.Close()
	}
}

// The client never ends its upload, so a response that waits for that never arrives.
func TestProxyRespondsDuringUpload(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 401 Unauthorized\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nno\r\n")
		if r.URL.Path == "/whole" {
			io.WriteString(conn, "0\r\n\r\n")
		}
		conn.(*net.TCPConn).CloseWrite()
		io.Copy(io.Discard, conn)
	}))
	defer server.Close()
	h := newHost(t, newOverlay(t))
	h.configure("proxy 0")
	address := h.await("proxy at ")
	expose(t, h.Forwarder, server.Listener.Addr().String(), "").await("is published")
	for target, want := range map[string]int{"svc/whole": 401, "svc/truncated": 401, "missing/": 502, "[::1]/": 403} {
		for _, body := range []string{"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n", "Content-Length: 9\r\n\r\na"} {
			c := must(net.Dial("tcp", address))
			fmt.Fprintf(c, "POST http://%s HTTP/1.1\r\nHost: svc\r\n%s", target, body)
			resp := must(http.ReadResponse(bufio.NewReader(c), nil))
			_, err := io.ReadAll(resp.Body)
			if resp.StatusCode != want || !resp.Close || (err != nil) != (target == "svc/truncated") {
				t.Errorf("%s with %q: %s, close %v, %v", target, body, resp.Status, resp.Close, err)
			}
			c.Close()
		}
	}
}
