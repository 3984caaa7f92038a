package mirror_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// A duplex is one end of a connection in memory whose directions close separately.
type duplex struct {
	net.Conn // for writing
	in       net.Conn
}

func newDuplex() (a, b duplex) {
	a.Conn, b.in = net.Pipe()
	b.Conn, a.in = net.Pipe()
	return a, b
}

func (d duplex) Read(p []byte) (int, error)        { return d.in.Read(p) }
func (d duplex) SetReadDeadline(t time.Time) error { return d.in.SetReadDeadline(t) }
func (d duplex) CloseWrite() error                 { return d.Conn.Close() }
func (d duplex) Close() error                      { return errors.Join(d.in.Close(), d.Conn.Close()) }

type hijackable struct {
	*httptest.ResponseRecorder
	conn net.Conn
	in   *bufio.Reader
}

func (h hijackable) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return h.conn, bufio.NewReadWriter(h.in, nil), nil
}

// dial returns a connection on which the mirror serves one request.
func (m *machine) dial() duplex {
	client, server := newDuplex()
	go func() {
		in := bufio.NewReader(server)
		r, err := http.ReadRequest(in)
		if err != nil {
			server.Close()
			return
		}
		w := hijackable{httptest.NewRecorder(), server, in}
		m.ServeHTTP(w, r)
		if r.Method != http.MethodConnect {
			w.Result().Write(server)
			server.Close()
		}
	}()
	return client
}

// connect asks for a tunnel, and returns the status line and what follows the header.
func (m *machine) connect(t *testing.T, address, early string) (duplex, string, io.Reader) {
	t.Helper()
	conn := m.dial()
	t.Cleanup(func() { conn.Close() })
	fmt.Fprintf(conn, "CONNECT %s HTTP/1.1\r\nProxy-Authorization: Basic client\r\n\r\n%s", address, early)
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, &http.Request{Method: http.MethodConnect})
	if err != nil {
		t.Fatal(err)
	}
	return conn, resp.Status, in
}

// tunnelMachine returns a machine whose connections to origins and proxies lead to serve.
func tunnelMachine(t *testing.T, proxy string, serve func(address string, conn duplex), change ...func(*mirror.Config)) *machine {
	transport := &http.Transport{DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
		if address == "listed.example:443" {
			return nil, errors.New("no route\r\nto host")
		}
		near, far := newDuplex()
		go func() {
			defer far.Close()
			serve(address, far)
		}()
		return near, nil
	}}
	transport.Proxy = func(*http.Request) (*url.URL, error) {
		if proxy == "" {
			return nil, nil
		}
		return url.Parse(proxy)
	}
	return webCluster(t, 1, nil, append(change, func(cfg *mirror.Config) {
		cfg.Transport, cfg.Origins = transport, append(cfg.Origins, "*.wild.example:8443", "169.254.*", "0.0.0.0", "[2001:db8::1]", "registry-1.docker.io")
	})...)[0]
}

// echoAtEnd responds only once the client has closed its direction.
func echoAtEnd(address string, conn duplex) {
	got, _ := io.ReadAll(conn)
	fmt.Fprintf(conn, "%s got %s", address, got)
}

func (m *machine) metric(t *testing.T, name string) float64 {
	families, _ := m.metrics.Gather()
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].Gauge.GetValue() + f.Metric[0].Counter.GetValue()
		}
	}
	t.Fatalf("there is no metric %s", name)
	return 0
}

func TestTunnelLeadsToListedOriginsOnly(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := tunnelMachine(t, "", echoAtEnd)
		var carried int
		for address, want := range map[string]string{
			"files.example:443": "200", "FILES.example:80": "200", "a.wild.example:8443": "200",
			"[2001:db8::1]:443": "200", "b:443": "403", "registry-1.docker.io:443": "200",
			"files.example:22": "403 .* --mirror-origin files.example:22", "other.example:443": "403 .* --mirror-origin other.example",
			"a.wild.example:443": "403 .* --mirror-origin a.wild.example", "files.example:0443": "403", "127.0.0.1:5050": "403",
			"files.example": "400", "user@files.example:443": "400", "files.example:443/path": "400", "/": "400",
			"listed.example:443": "502 .* no route to host", "169.254.0.1:80": "502 .* or its link", "0.0.0.0:443": "502 .* or its link",
		} {
			conn, status, in := m.connect(t, address, "early, ")
			if code, end, _ := strings.Cut(want, " .*"); !strings.HasPrefix(status, code) || !strings.HasSuffix(status, end) {
				t.Errorf("%s: %s, want %s", address, status, want)
			}
			if want != "200" {
				continue
			}
			io.WriteString(conn, "late")
			conn.CloseWrite()
			got, _ := io.ReadAll(in)
			if string(got) != strings.ToLower(address)+" got early, late" {
				t.Errorf("%s: %q", address, got)
			}
			carried += len(got) + len("early, late")
		}
		synctest.Wait()
		if open, bytes := m.metric(t, "tapestry_mirror_tunnels"), m.metric(t, "tapestry_mirror_tunneled_bytes_total"); open != 0 || int(bytes) != carried {
			t.Errorf("%v tunnels and %v bytes, want 0 and %d", open, bytes, carried)
		}
		offline := tunnelMachine(t, "", echoAtEnd, func(cfg *mirror.Config) { cfg.Offline = true })
		if _, status, _ := offline.connect(t, "files.example:443", ""); !strings.Contains(status, "offline") {
			t.Errorf("offline: %s", status)
		}
	})
}

func TestTunnelsAreLimitedAndEnd(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const limit, idleTimeout = 512, 5 * time.Minute
		m := tunnelMachine(t, "", echoAtEnd)
		expect := func(when string, want float64) {
			t.Helper()
			synctest.Wait()
			if got := m.metric(t, "tapestry_mirror_tunnels"); got != want {
				t.Fatalf("%s: %v tunnels, want %v", when, got, want)
			}
		}
		busy, _, in := m.connect(t, "files.example:443", "")
		for range limit - 1 {
			m.connect(t, "files.example:443", "")
		}
		if _, status, _ := m.connect(t, "files.example:443", ""); !strings.HasPrefix(status, "503") {
			t.Errorf("beyond the limit: %s", status)
		}
		time.Sleep(idleTimeout - time.Second) // bubble: that of the test
		expect("not idle yet", limit)
		io.WriteString(busy, "a byte")
		time.Sleep(2 * time.Second) // bubble: that of the test
		expect("idle", 1)
		m.Close()
		expect("closed", 0)
		if rest, err := io.ReadAll(in); len(rest) > 0 || err != nil {
			t.Errorf("after the shutdown: %q, %v", rest, err)
		}
	})
}

// A client that has closed its direction looks like one that has gone.
func TestTunnelWaitsForSlowOrigin(t *testing.T) {
	bubble(t, func(t *testing.T) {
		for delay, want := range map[time.Duration]string{5*time.Minute - time.Second: "response", 5*time.Minute + time.Second: ""} {
			m := tunnelMachine(t, "", func(_ string, conn duplex) {
				time.Sleep(delay) // bubble: that of the test
				io.WriteString(conn, "response")
			})
			conn, _, in := m.connect(t, "files.example:443", "")
			conn.CloseWrite()
			if got, _ := io.ReadAll(in); string(got) != want {
				t.Errorf("after %v: %q, want %q", delay, got, want)
			}
			time.Sleep(time.Minute) // bubble: that of the test
		}
	})
}

// A client may pause for just under five minutes, whichever direction has ended. It may also still
// write after the origin has closed.
func TestTunnelWaitsForSlowClient(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := tunnelMachine(t, "", func(_ string, conn duplex) {
			conn.in.Close()
			for range 3 {
				io.WriteString(conn, "part")
			}
		})
		for _, halfCloses := range []bool{false, true} {
			conn, _, in := m.connect(t, "files.example:443", "")
			if halfCloses {
				conn.CloseWrite()
			}
			for i := range 3 {
				time.Sleep(5*time.Minute - time.Second) // bubble: that of the test
				if _, err := io.WriteString(conn, "window update"); err != nil && !halfCloses {
					t.Fatalf("write %d: %v", i, err)
				}
				if _, err := io.ReadFull(in, make([]byte, len("part"))); err != nil {
					t.Fatalf("half-closed %v, part %d: %v", halfCloses, i, err)
				}
			}
		}
	})
}

// An origin may refuse an upload without reading it.
func TestTunnelDeliversEarlyResponse(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := tunnelMachine(t, "", func(_ string, conn duplex) {
			conn.in.Close()
			time.Sleep(time.Second) // bubble: that of the test
			io.WriteString(conn, "too large")
		})
		conn, _, in := m.connect(t, "files.example:443", "")
		conn.Write(make([]byte, 1<<20))
		if got, _ := io.ReadAll(in); string(got) != "too large" {
			t.Errorf("got %q", got)
		}
	})
}

// The mirror's password for its proxy goes only there, and that of the client nowhere.
func TestTunnelThroughOwnProxy(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := tunnelMachine(t, "http://user:password@proxy.example", func(address string, conn duplex) {
			r, _ := http.ReadRequest(bufio.NewReader(conn))
			if r.Host != "files.example:443" {
				io.WriteString(conn, "HTTP/1.1 403 Not Allowed\r\n\r\n")
				return
			}
			fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\n\r\n%s %q", address, r.Header["Proxy-Authorization"])
		})
		_, status, in := m.connect(t, "files.example:443", "")
		if got, _ := io.ReadAll(in); string(got) != `proxy.example:80 ["Basic dXNlcjpwYXNzd29yZA=="]` {
			t.Errorf("%s: %s", status, got)
		}
		if _, status, _ := m.connect(t, "files.example:80", ""); !strings.HasSuffix(status, "proxy proxy.example responds with 403 Not Allowed") {
			t.Error(status)
		}
	})
}

func TestTunnelThroughSOCKSPassesHalfClose(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := tunnelMachine(t, "socks5://proxy.example", func(address string, conn duplex) {
			for _, reply := range []string{"\x05\x00", "\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00"} { // no login; connected
				conn.Read(make([]byte, 99))
				io.WriteString(conn, reply)
			}
			echoAtEnd(address, conn)
		})
		conn, status, in := m.connect(t, "files.example:443", "hello")
		conn.CloseWrite()
		if got, _ := io.ReadAll(in); string(got) != "proxy.example:1080 got hello" {
			t.Errorf("%s: %s", status, got)
		}
	})
}

func TestMirrorThatIsItsOwnProxy(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var m *machine
		m = tunnelMachine(t, "http://mirror.example", func(_ string, conn duplex) {
			self := m.dial()
			defer self.Close()
			go io.Copy(self, conn)
			io.Copy(conn, self)
		})
		began := time.Now()
		for _, method := range []string{"GET", "POST"} {
			got := httptest.NewRecorder()
			m.ServeHTTP(got, httptest.NewRequest(method, "http://files.example/f", nil))
			if got.Code != http.StatusLoopDetected || !strings.Contains(got.Body.String(), "http_proxy") {
				t.Errorf("%s: %d, %s", method, got.Code, got.Body)
			}
		}
		if _, status, _ := m.connect(t, "files.example:443", ""); !strings.Contains(status, "https_proxy") || time.Since(began) > time.Second {
			t.Errorf("after %v: %s", time.Since(began), status)
		}
	})
}
