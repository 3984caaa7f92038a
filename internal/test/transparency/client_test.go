//go:build long

package transparency

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// timeouts are how long clients wait for the next byte by default, by their User-Agent.
var timeouts = map[string]time.Duration{
	"pip/25.0":                  15 * time.Second,
	"uv/0.9.0":                  30 * time.Second,
	"cargo/1.95.0":              30 * time.Second,
	"yarn/1.22.22 npm/? node/2": 30 * time.Second,
	"Go-http-client/1.1":        2 * time.Minute, // it has none
}

// A form is how a client uses the mirror.
type form string

const (
	direct form = "direct"
	byPath form = "path"
	proxy  form = "proxy"
	tunnel form = "tunnel"
)

// A request is what a client does.
type request struct {
	mirror      int
	form        form
	method, url string
	header      http.Header
	scheme      string // of its credential for company, or team: Basic, Bearer or Private-Token
	account     string
	file        *file
	http10      bool // it speaks HTTP/1.0 to the mirror, as nginx does
	rate        int  // at which it reads, in bytes per second; 0: no limit
}

func (q request) String() string {
	return fmt.Sprintf("%s %s by %s at mirror %d, %s %q, %v, HTTP/1.0: %t, rate %d", q.method, q.url, q.form, q.mirror, q.scheme, q.account, q.header, q.http10, q.rate)
}

// A result is what a client has got at the end of the redirects.
type result struct {
	status int // 0 after an error
	sum    [sha256.Size]byte
	cookie string
	text   string // for failure messages
	// lifetimes has the max-age at each host on the way, and host is the last of these.
	lifetimes map[string]int
	host      string

	took, silence time.Duration // in total, and at most for one read
}

func (r result) String() string {
	return fmt.Sprintf("%d, %x in %v (%s)", r.status, r.sum[:4], r.took, r.text)
}

func (r result) equals(other result) bool { return r.status == other.status && r.sum == other.sum }

// prefix is what precedes an origin's host in a URL of the mirror.
var prefix = "http://" + mirrorAddr.String() + "/http/"

// authorize adds the credential as package managers do. They send a password to every URL of the
// server for which they have it, and the mirror is one server. They send a token to the URLs for
// which it is configured, and after a redirect within the server.
func (q request) authorize(r *http.Request, redirected bool, first *url.URL) {
	configured := q.file.Host != public && !redirected
	switch sameServer := r.URL.Host == first.Host; {
	case q.account == "" || !sameServer:
	case q.scheme == "Basic" && q.form == byPath && !strings.HasPrefix(q.header.Get("User-Agent"), "yarn/"):
		r.SetBasicAuth(company+"+"+q.account, "password")
	case q.scheme == "Basic" && q.file.Host != public:
		r.SetBasicAuth(q.account, "password")
	case q.scheme == "Bearer" && q.file.Host != public:
		r.Header.Set("Authorization", "Bearer "+q.account)
	case q.scheme == "Private-Token" && configured:
		r.Header.Set("Private-Token", q.account)
	}
}

// fetch follows redirects, and reads the body.
func (q request) fetch(send func(*http.Request) (*http.Response, error)) result {
	first, _ := url.Parse(q.url)
	if q.form == byPath {
		first, _ = url.Parse(strings.Replace(q.url, "http://", prefix, 1))
	}
	lifetimes := map[string]int{}
	for next := first; ; {
		r := &http.Request{Method: q.method, URL: next, Host: next.Host, Header: q.header.Clone()}
		q.authorize(r, next != first, first)
		resp, err := send(r)
		if err != nil {
			return result{text: err.Error()}
		}
		host, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(next.String(), prefix), "http://"), "/")
		_, maxAge, _ := strings.Cut(resp.Header.Get("Cache-Control"), "max-age=")
		maxAge, _, _ = strings.Cut(maxAge, ",")
		lifetimes[host], _ = strconv.Atoi(maxAge)
		if resp.StatusCode != http.StatusFound {
			got := read(q.method, resp)
			got.lifetimes, got.host = lifetimes, host
			return got
		}
		resp.Body.Close()
		next, _ = next.Parse(resp.Header.Get("Location"))
	}
}

func read(method string, resp *http.Response) result {
	defer resp.Body.Close()
	var from io.Reader = resp.Body
	var err error
	if resp.Header.Get("Content-Encoding") == "gzip" && method == http.MethodGet && resp.StatusCode == http.StatusOK {
		from, err = gzip.NewReader(from)
	}
	var body []byte
	if err == nil {
		body, err = io.ReadAll(from)
	}
	if err != nil {
		return result{text: err.Error()}
	}
	r := result{status: resp.StatusCode, cookie: resp.Header.Get("Set-Cookie"), text: resp.Header.Get("Cache-Status")}
	if r.status >= http.StatusMultipleChoices || method != http.MethodGet {
		r.text += string(body)
		return r
	}
	// A link through the mirror is as good as one to the origin.
	r.sum = sha256.Sum256([]byte(strings.ReplaceAll(string(body), `href="/http/`, `href="http://`)))
	return r
}

// do sends q over the network, with the timeout of its client.
func (q request) do(origins func(ctx context.Context, _, _ string) (net.Conn, error), mirror *listener) result {
	began, timer := time.Now(), &idleTimer{timeout: timeouts[q.header.Get("User-Agent")], rate: q.rate}
	r := q.fetch(func(r *http.Request) (_ *http.Response, err error) {
		// A client's proxy is set for the listed origins, and for the team's server.
		proxied := (q.form == proxy || q.form == tunnel) && r.URL.Host != cdn
		if proxied || r.URL.Host == mirrorAddr.String() {
			timer.Conn, err = mirror.dial(context.Background())
		} else {
			timer.Conn, err = origins(context.Background(), "", "")
		}
		if err != nil {
			return nil, err
		}
		resp, err := q.exchange(timer, r, proxied)
		if err != nil {
			timer.Close()
			return nil, err
		}
		resp.Body = struct {
			io.Reader
			io.Closer
		}{resp.Body, timer.Conn}
		return resp, nil
	})
	r.took, r.silence = time.Since(began), timer.longest
	return r
}

func (q request) exchange(conn net.Conn, r *http.Request, proxied bool) (*http.Response, error) {
	in, write := bufio.NewReader(conn), r.Write
	switch {
	case proxied && q.form == proxy:
		write = r.WriteProxy
	case proxied:
		host := net.JoinHostPort(r.URL.Hostname(), cmp.Or(r.URL.Port(), "80"))
		fmt.Fprintf(conn, "CONNECT %s HTTP/1.1\r\nHost: %[1]s\r\n\r\n", host)
		resp, err := http.ReadResponse(in, &http.Request{Method: http.MethodConnect})
		if err != nil {
			return nil, err
		}
		if resp.StatusCode != http.StatusOK {
			return nil, errors.New(resp.Status)
		}
	}
	var text strings.Builder
	if err := write(&text); err != nil {
		return nil, err
	}
	request := text.String()
	if q.http10 && (r.URL.Host == mirrorAddr.String() || (proxied && q.form == proxy)) {
		request = strings.Replace(request, " HTTP/1.1\r\n", " HTTP/1.0\r\n", 1)
	}
	if _, err := io.WriteString(conn, request); err != nil {
		return nil, err
	}
	return http.ReadResponse(in, r)
}

// An idleTimer is a connection whose reads time out, and may be slow.
type idleTimer struct {
	net.Conn
	timeout, longest time.Duration
	rate             int
}

// Read implements io.Reader.
func (c *idleTimer) Read(p []byte) (int, error) {
	began := time.Now()
	c.SetReadDeadline(began.Add(c.timeout))
	n, err := c.Conn.Read(p)
	c.longest = max(c.longest, time.Since(began))
	if c.rate > 0 {
		wait(time.Duration(n) * time.Second / time.Duration(c.rate))
	}
	return n, err
}
