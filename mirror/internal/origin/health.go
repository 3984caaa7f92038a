package origin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

const (
	// slowFailure is the duration from which a failed request opens its host's circuit breaker.
	// Repeating a faster failure costs a client nothing.
	slowFailure = time.Second
	// probeWait is how long a request waits for the probe of a host whose breaker is open.
	probeWait    = 250 * time.Millisecond
	probeTimeout = 10 * time.Second
	// failureTTL is how long a failure is remembered if the host is not contacted again.
	failureTTL = time.Hour
)

// ErrUnreachable marks a request that was not sent, because its host's circuit breaker is open.
var ErrUnreachable = errors.New("unreachable")

type breakerKey struct{}

// WithoutBreaker returns a context whose requests are sent even to hosts that seem unreachable.
func WithoutBreaker(ctx context.Context) context.Context {
	return context.WithValue(ctx, breakerKey{}, true)
}

// Failure describes a host whose latest request got no response.
type Failure struct {
	Host  string
	Error string
	Since time.Time
}

// health is a circuit breaker per host. While it is open, requests fail at once, so that clients
// fall back to the origin, and one probe at a time finds out whether the host is back.
type health struct {
	group *job.Group

	mu    sync.Mutex
	hosts lru.Cache[string, *hostHealth] // only those that fail
}

type hostHealth struct {
	err         error
	since, last time.Time
	open        bool
	probe       chan struct{} // closed when the running probe ends; nil if there is none
}

// report records the outcome of a request to host.
func (h *health) report(host string, err error, took time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	state, failing := h.hosts.Get(host)
	if err == nil {
		if failing {
			h.hosts.Remove(host)
			logger.Infow("origin is reachable again", "host", host)
		}
		return
	}
	if !failing {
		state = &hostHealth{since: time.Now()}
		h.hosts.Add(host, state)
	}
	if !failing || (isCertificateError(err) && !isCertificateError(state.err)) {
		logger.Warnw("cannot reach an origin; what is not cached bypasses the mirror", "condition", "mirror_origin_unreachable", "host", host, "error", err)
	}
	state.err, state.last, state.open = err, time.Now(), took >= slowFailure
}

func isCertificateError(err error) bool {
	_, ok := errors.AsType[*tls.CertificateVerificationError](err)
	return ok
}

// failing reports whether the latest request to host has failed.
func (h *health) failing(host string) bool { return h.hosts.Contains(host) }

// admit returns an error if the breaker of u's host is open and stays so for probeWait.
func (h *health) admit(ctx context.Context, u *url.URL, transport http.RoundTripper) error {
	if ctx.Value(breakerKey{}) != nil {
		return nil
	}
	probe, err := h.check(u, transport)
	if err == nil {
		return nil
	}
	select {
	case <-probe:
	case <-time.After(probeWait):
	case <-ctx.Done():
	}
	_, err = h.check(u, nil)
	return err
}

// check returns an error if the breaker of u's host is open. It then starts a probe, unless one is
// running or transport is nil.
func (h *health) check(u *url.URL, transport http.RoundTripper) (probe <-chan struct{}, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	state, failing := h.hosts.Get(u.Host)
	if !failing || !state.open || time.Since(state.last) > failureTTL {
		return nil, nil
	}
	if state.probe == nil && transport != nil {
		done, root := make(chan struct{}), &url.URL{Scheme: u.Scheme, Host: u.Host, Path: "/"}
		state.probe = done
		h.group.Go(func() {
			h.probe(root, transport)
			h.mu.Lock()
			defer h.mu.Unlock()
			state.probe = nil
			close(done)
		})
	}
	return state.probe, fmt.Errorf("%s is %w: %w", u.Host, ErrUnreachable, state.err)
}

func (h *health) probe(u *url.URL, transport http.RoundTripper) {
	ctx, cancel := context.WithTimeout(h.group.Context(), probeTimeout)
	defer cancel()
	start := time.Now()
	resp, err := transport.RoundTrip((&http.Request{Method: http.MethodHead, URL: u, Header: http.Header{}}).WithContext(ctx))
	if err == nil {
		resp.Body.Close()
	}
	if h.group.Context().Err() == nil {
		h.report(u.Host, err, time.Since(start))
	}
}

// maxFailures keeps the status and the log short, however many hosts the clients name.
const maxFailures = 20

// Failures lists the most recently requested hosts that currently fail, in alphabetical order.
func (c *Client) Failures() (all []Failure) {
	c.health.mu.Lock()
	defer c.health.mu.Unlock()
	for _, host := range c.health.hosts.Keys() {
		if state, _ := c.health.hosts.Peek(host); time.Since(state.last) < failureTTL {
			all = append(all, Failure{host, state.err.Error(), state.since})
		}
	}
	all = all[max(0, len(all)-maxFailures):]
	slices.SortFunc(all, func(a, b Failure) int { return strings.Compare(a.Host, b.Host) })
	return all
}
