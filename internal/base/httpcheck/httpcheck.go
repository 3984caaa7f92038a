// Package httpcheck checks the health of an HTTP server, and the site that a request comes from.
package httpcheck

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"time"
)

// A Check is one request. It uses no proxy, follows no redirect and keeps no connection.
type Check struct {
	URL     string
	Method  string // GET if empty
	Header  http.Header
	Timeout time.Duration
	Failure int            // the lowest status that fails the check
	Roots   *x509.CertPool // nil selects the system's
	Dial    func(ctx context.Context, address string) (net.Conn, error)
	// Inspect, if not nil, may fail a response whose status has passed.
	Inspect func(*http.Response) error
}

// Run returns nil if the server passes the check.
func (c Check) Run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	client := http.Client{
		Transport: &http.Transport{
			// The transport's own context would outlast the check.
			DialContext:       func(_ context.Context, _, address string) (net.Conn, error) { return c.Dial(ctx, address) },
			TLSClientConfig:   &tls.Config{RootCAs: c.Roots},
			DisableKeepAlives: true, ForceAttemptHTTP2: true, TLSHandshakeTimeout: c.Timeout,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	defer client.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, c.Method, c.URL, nil)
	if err != nil {
		return err
	}
	maps.Copy(req.Header, c.Header)
	resp, err := client.Do(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s does not respond within the check-timeout of %v", req.URL.Redacted(), c.Timeout)
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= c.Failure {
		return &statusError{resp.StatusCode, fmt.Sprintf("%s responds with %s", req.URL.Redacted(), resp.Status)}
	}
	if c.Inspect != nil {
		return c.Inspect(resp)
	}
	return nil
}

type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return e.text }

// StatusOf returns the status that has failed a check, or 0 if err has another cause or is nil.
func StatusOf(err error) int {
	if e, ok := errors.AsType[*statusError](err); ok {
		return e.status
	}
	return 0
}
