// Package httpcheck checks the health of an HTTP server.
package httpcheck

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"
)

// A Check is a GET request. It uses no proxy, follows no redirect and keeps no connection.
type Check struct {
	URL     string
	Timeout time.Duration
	Failure int            // the lowest status that fails the check
	Roots   *x509.CertPool // nil selects the system's
	Dial    func(ctx context.Context, address string) (net.Conn, error)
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
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.URL, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s does not respond within the check-timeout of %v", req.URL.Redacted(), c.Timeout)
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= c.Failure {
		return fmt.Errorf("%s responds with %s", req.URL.Redacted(), resp.Status)
	}
	return nil
}
