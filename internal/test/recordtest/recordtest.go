// Package recordtest records the HTTP responses that tests receive, so that .ci/tools/apicheck can
// validate them against docs/openapi.yaml.
package recordtest

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
)

// Transport returns next, unless RECORD_HTTP names a directory. Then each response is written to a
// file there when its body is closed, with as much of the body as the test has read.
func Transport(next http.RoundTripper) http.RoundTripper {
	if dir := os.Getenv("RECORD_HTTP"); dir != "" {
		return recorder{next, dir}
	}
	return next
}

type recorder struct {
	next http.RoundTripper
	dir  string
}

func (t recorder) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(r)
	if err == nil {
		resp.Body = &exchange{Method: r.Method, URL: r.URL.RequestURI(), Status: resp.StatusCode, Header: resp.Header, from: resp.Body, dir: t.dir}
	}
	return resp, err
}

type exchange struct {
	Method, URL string
	Status      int
	Header      http.Header
	Body        []byte

	from io.ReadCloser
	dir  string
}

func (e *exchange) Read(p []byte) (int, error) {
	n, err := e.from.Read(p)
	e.Body = append(e.Body, p[:n]...)
	return n, err
}

func (e *exchange) Close() error {
	f, err := os.CreateTemp(e.dir, "*.json")
	if err == nil {
		err = errors.Join(json.NewEncoder(f).Encode(e), f.Close())
	}
	if err != nil {
		panic(err) // Callers ignore the result of Close.
	}
	return e.from.Close()
}
