package main

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/tapestry-dolr/tapestry/internal/test/recordtest"
)

func request(ts *testscript.TestScript, neg bool, args []string) { pollHTTP(ts, neg, args, 0) }

func await(ts *testscript.TestScript, neg bool, args []string) { pollHTTP(ts, neg, args, waitTimeout) }

// pollHTTP repeats a request until the response has the expected status or timeout has passed.
func pollHTTP(ts *testscript.TestScript, neg bool, args []string, timeout time.Duration) {
	if neg || len(args) < 3 {
		ts.Fatalf("usage: http|await CODE METHOD URL [FILE [HEADER…]]")
	}
	var body []byte
	if len(args) > 3 {
		body = []byte(ts.ReadFile(args[3]))
	}
	again := time.NewTicker(100 * time.Millisecond)
	defer again.Stop()
	for begin := time.Now(); ; <-again.C {
		got, text := send(ts, args[1], args[2], body, args[min(len(args), 4):])
		if strconv.Itoa(got) == args[0] {
			_, err := io.WriteString(ts.Stdout(), text)
			ts.Check(err)
			return
		}
		if time.Since(begin) >= timeout {
			ts.Fatalf("%s %s: %d, want %s:\n%s", args[1], args[2], got, args[0], text)
		}
	}
}

// hold opens idle connections and keeps them until the script ends.
func hold(ts *testscript.TestScript, _ bool, args []string) {
	count, err := strconv.Atoi(args[0])
	ts.Check(err)
	for range count {
		c, err := net.Dial("tcp", strings.TrimPrefix(args[1], "http://"))
		ts.Check(err)
		ts.Defer(func() { c.Close() })
	}
}

// send returns a response's status code, and its headers and body as text. The code is 0 if the
// request fails.
func send(ts *testscript.TestScript, method, url string, body []byte, heads []string) (code int, answer string) {
	r, err := http.NewRequest(method, url, bytes.NewReader(body))
	ts.Check(err)
	for _, h := range heads {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	var client http.Client
	if !strings.HasPrefix(r.URL.Path, "/live/") { // The page's routes are not part of the API.
		client.Transport = recordtest.Transport(http.DefaultTransport)
	}
	resp, err := client.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	var text bytes.Buffer
	ts.Check(resp.Header.Write(&text))
	text.WriteString("\n")
	_, err = io.Copy(&text, resp.Body)
	ts.Check(err)
	return resp.StatusCode, text.String()
}
