package stores

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/health"
	"github.com/tapestry-dolr/tapestry/internal/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/hosted"
)

// A failed store is noticed within checkInterval, retryDelay and checkTimeout together. That leaves
// a watch time to notice it within ten seconds.
const (
	checkInterval = 2 * time.Second
	checkTimeout  = 3 * time.Second
	// retryDelay is the time until a check is repeated that has failed quickly, after one that has
	// passed. A store may be restarting.
	retryDelay = 500 * time.Millisecond
)

var errUnchecked = errors.New("not checked yet")

// A monitor checks one store.
type monitor struct {
	check   httpcheck.Check // without a URL if there is none
	stopped context.Context
	stop    context.CancelFunc
	checked chan struct{} // closed after the first check

	mu      sync.Mutex
	trouble error // nil while the store is healthy
}

func newMonitor(spec Spec) *monitor {
	m := &monitor{checked: make(chan struct{}), trouble: errUnchecked}
	m.stopped, m.stop = context.WithCancel(context.Background())
	absent := strings.Repeat("0", 64)
	switch spec.Check {
	case NoCheck:
		m.trouble = nil
	case "":
		m.check = httpcheck.Check{URL: Locator(spec.URL, absent), Timeout: checkTimeout, Failure: http.StatusInternalServerError}
	default:
		m.check = httpcheck.Check{URL: Expand(spec.Check, absent), Timeout: checkTimeout, Failure: http.StatusBadRequest}
	}
	return m
}

// inherit keeps a healthy store listed until its first check under a new Spec has ended.
func (m *monitor) inherit(former *monitor) {
	if former.health() == nil {
		m.trouble = nil
	}
}

// run checks the store until ctx is done or the monitor is stopped.
func (m *monitor) run(ctx context.Context, dial func(context.Context, string) (net.Conn, error)) {
	checked := sync.OnceFunc(func() { close(m.checked) })
	defer checked()
	ctx, cancel := job.WithCancelOf(ctx, m.stopped)
	defer cancel()
	check := m.check
	check.Dial = dial
	for check.URL != "" {
		err := hosted.Retry{Within: retryDelay, Delay: retryDelay}.Check(ctx, m.health() == nil, check.Run)
		if ctx.Err() != nil {
			return
		}
		m.mu.Lock()
		m.trouble = err
		m.mu.Unlock()
		checked()
		job.Sleep(ctx, checkInterval)
	}
}

// awaitFirst waits for the first check, but no longer than that may take.
func (m *monitor) awaitFirst(ctx context.Context) {
	select {
	case <-m.checked:
	case <-time.After(checkTimeout + retryDelay):
	case <-ctx.Done():
	}
}

// health returns why the store is not healthy, or nil.
func (m *monitor) health() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.trouble
}

// Status describes a store.
type Status struct {
	Name string `json:"name"`
	Spec
	Configured bool   `json:"configured"` // it is in the daemon's config file
	Healthy    bool   `json:"healthy"`
	Trouble    string `json:"trouble,omitempty"` // why it is not healthy
	Objects    int    `json:"objects"`
}

func (st *store) status() Status {
	s := Status{Name: st.name, Spec: st.Spec, Configured: st.Configured, Healthy: true, Objects: st.set.len()}
	if err := st.monitor.health(); err != nil {
		s.Healthy, s.Trouble = false, err.Error()
	}
	return s
}

// Status describes one store.
func (s *Service) Status(name string) (Status, error) {
	st, err := s.find(name)
	if err != nil {
		return Status{}, err
	}
	return st.status(), nil
}

// Statuses describes all stores, in the order of their names.
func (s *Service) Statuses() []Status {
	all := []Status{}
	for _, st := range s.all() {
		all = append(all, st.status())
	}
	return all
}

// Conditions reports the stores that fail their checks, and objects that cannot be published.
func (s *Service) Conditions() (all []health.Condition) {
	for _, st := range s.all() {
		if err := st.monitor.health(); err != nil && err != errUnchecked {
			all = append(all, health.Condition{
				Kind: "store_down", Subject: st.name, Severity: health.Error,
				Text: fmt.Sprintf("lookups omit the store %s, which fails its check: %v", st.name, err),
				Fix:  "start the store, or correct its url or check; it is listed again within seconds",
			})
		}
	}
	if err := s.placer.lastFailure(); err != nil && !s.node.Draining() {
		all = append(all, health.Condition{
			Kind: "store_unpublished", Severity: health.Warning, Text: fmt.Sprintf("lookups may miss some objects of the stores: %v", err),
			Fix: "if this lasts, check the other members and the limits; this node keeps retrying",
		})
	}
	return all
}
