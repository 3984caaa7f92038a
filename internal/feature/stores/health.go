package stores

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/httpcheck"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
)

// A failed store is noticed within checkInterval, one response time and twice checkTimeout. That
// leaves a watch time to notice it within ten seconds, unless the store responds slowly.
const (
	checkInterval = 2 * time.Second
	checkTimeout  = 3 * time.Second
	// retryDelay is the time until a check is repeated that has failed quickly, after one that has
	// passed. A store may be restarting.
	retryDelay = 500 * time.Millisecond

	// maxAsked is the number of announced objects that one check asks for, until one is served.
	maxAsked = 8
	// minMissing is the number of those that must be missing for an outage, if the store has as many.
	minMissing = 3
)

var (
	errUnchecked = errors.New("not checked yet")
	errNoSample  = errors.New("it serves none of the announced objects that were tried")
)

// absentObject is the name of an object that no store has.
var absentObject = strings.Repeat("0", 64)

// A monitor checks one store.
type monitor struct {
	check        httpcheck.Check // without a URL if there is none
	objectURL    string          // the store's URL if the check also asks for objects
	set          *objectSet
	wake         job.Signal
	stopped      context.Context
	stop         context.CancelFunc
	checked      chan struct{} // closed after the first check
	presences    presences
	dial         dialFunc     // used only by run
	fallbackPage atomic.Value // describePage of the store's response for a missing object
	lacksObjects bool         // the last result of checkObjects; used only by run

	mu      sync.Mutex
	trouble error // nil while the store is healthy
	doubt   error // why the store may not serve its objects; nil if it does
}

func newMonitor(spec Spec, set *objectSet) *monitor {
	m := &monitor{set: set, wake: job.NewSignal(), checked: make(chan struct{}), trouble: errUnchecked}
	m.stopped, m.stop = context.WithCancel(context.Background())
	switch spec.Check {
	case NoCheck:
		m.trouble = nil
	case "":
		m.objectURL = spec.URL
		m.check = httpcheck.Check{URL: Locator(spec.URL, absentObject), Timeout: checkTimeout, Failure: http.StatusInternalServerError}
	default:
		m.check = httpcheck.Check{URL: Expand(spec.Check, absentObject), Timeout: checkTimeout, Failure: http.StatusBadRequest}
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
func (m *monitor) run(ctx context.Context, dial dialFunc) {
	checked := sync.OnceFunc(func() { close(m.checked) })
	defer checked()
	ctx, cancel := job.WithCancelOf(ctx, m.stopped)
	defer cancel()
	m.dial = dial
	for m.check.URL != "" {
		err := hosted.Retry{Within: retryDelay, Delay: retryDelay}.Check(ctx, m.health() == nil, m.checkOnce)
		if ctx.Err() != nil {
			return
		}
		m.mu.Lock()
		m.trouble = err
		m.mu.Unlock()
		checked()
		m.set.samples.save(ctx)
		select {
		case <-time.After(checkInterval):
		case <-m.wake:
		case <-ctx.Done():
		}
	}
}

func (m *monitor) checkOnce(ctx context.Context) error {
	check := m.check
	check.Dial = m.dial
	check.Header = http.Header{"Accept-Encoding": {"identity"}} // A compressed page would differ from that of a HEAD.
	check.Inspect = func(resp *http.Response) error {
		m.fallbackPage.Store(describePage(resp, absentObject))
		return nil
	}
	if err := check.Run(ctx); err != nil || m.objectURL == "" {
		return err
	}
	outage, doubt := m.checkObjects(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.doubt, m.lacksObjects = doubt, outage
	if outage {
		return doubt
	}
	return nil
}

// checkObjects returns an error if the store serves none of its samples. That is an outage if they
// are paths, or if it has served one before. Otherwise its clients may have credentials, or make
// URLs in their own way.
func (m *monitor) checkObjects(ctx context.Context) (outage bool, err error) {
	all, proven := m.set.samples.candidates(m.objectURL)
	if len(all) == 0 {
		return false, nil
	}
	asked := maxAsked
	if m.lastDoubt() != nil { // Later checks try the others in turn.
		asked = 2
	}
	ctx, cancel := context.WithTimeout(ctx, 2*checkTimeout) // One object that hangs is no outage.
	defer cancel()
	redirected := true
	for i := 0; i < min(len(all), asked) && ctx.Err() == nil; i++ {
		err = m.request(ctx, m.dial, all[i].Name, http.StatusMultipleChoices, m.showsObject)
		switch status := httpcheck.StatusOf(err); {
		case status == http.StatusTooManyRequests:
			return m.lacksObjects, m.lastDoubt()
		case status/100 != 3:
			redirected = false
		}
		m.set.samples.record(all[i], m.objectURL, err == nil)
		if err == nil {
			return false, nil
		}
	}
	if redirected && !proven { // The store may keep its objects elsewhere.
		return false, fmt.Errorf("it redirects each request, so the check cannot see an object: %w", err)
	}
	if len(all) < min(minMissing, m.set.len()) {
		return false, nil
	}
	return proven || IsPath(all[0].Name), fmt.Errorf("%w: %w", errNoSample, err)
}

// Results of describePage.
const (
	generatedPage = "-1 [] []"     // for all pages without a length and validators
	redirectPage  = "redirect to " // followed by the target
	daemonPage    = "daemon"       // for a redirect that asks a daemon for the same object
)

// describePage returns what distinguishes a web page or a redirect from others, or "" if resp is
// neither. A redirect's query does not count, because it may repeat the request's path.
func describePage(resp *http.Response, object string) string {
	if resp.StatusCode/100 == 3 {
		if to, err := resp.Location(); err == nil && asksDaemonFor(to, object) {
			return daemonPage
		}
		target, _, _ := strings.Cut(resp.Header.Get("Location"), "?")
		return redirectPage + target
	}
	if resp.StatusCode != http.StatusOK || !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
		return ""
	}
	return fmt.Sprint(resp.ContentLength, resp.Header.Values("Etag"), resp.Header.Values("Last-Modified"))
}

// asksDaemonFor reports whether u is a request to a daemon's HTTP API for an object.
func asksDaemonFor(u *url.URL, object string) bool {
	name, _ := url.PathUnescape(Expand(Placeholder, object)) // Expand escapes correctly.
	return strings.Contains(u.Path, "/tapestry/v1/") && strings.HasSuffix(u.Path, "/"+name)
}

// showsObject returns an error if a success is not the object, as with a server that has one page
// for all URLs.
func (m *monitor) showsObject(resp *http.Response) error {
	switch page := describePage(resp, absentObject); {
	case resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent:
		return fmt.Errorf("%s responds with %s", resp.Request.URL.Redacted(), resp.Status)
	case page != "" && page == m.fallbackPage.Load():
		return fmt.Errorf("%s responds with the same page as a missing object", resp.Request.URL.Redacted())
	}
	return nil
}

// request asks the store for an object without downloading it. For failure and inspect, see
// httpcheck.Check.
func (m *monitor) request(ctx context.Context, dial dialFunc, name string, failure int, inspect func(*http.Response) error) error {
	check := m.check
	check.Dial, check.Inspect = dial, inspect
	check.URL, check.Method, check.Failure = Locator(m.objectURL, name), http.MethodHead, failure
	err := check.Run(ctx)
	if status := httpcheck.StatusOf(err); status == http.StatusMethodNotAllowed || status == http.StatusNotImplemented {
		check.Method, check.Header = http.MethodGet, http.Header{"Range": {"bytes=0-0"}}
		err = check.Run(ctx)
	}
	if httpcheck.StatusOf(err) == http.StatusRequestedRangeNotSatisfiable { // The object is empty.
		return nil
	}
	return err
}

func (m *monitor) lastDoubt() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.doubt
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
