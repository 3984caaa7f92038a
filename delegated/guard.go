package delegated

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

const (
	burstSeconds = 4                // a client's burst size, in seconds of its request rate
	maxClients   = 10_000           // number of clients whose rate limiters are cached
	maxRateWait  = 10 * time.Second // of a request that is not impatient
	largeBodies  = 2                // bodies of the maximum size that one class of clients may have in memory
)

// guard wraps h with limits on each client's request rate, on the number of requests in flight, and
// on the size and read time of request bodies. Requests with a valid token have no limit on their
// rate, and slots of their own, which anonymous clients cannot occupy. A request without a slot
// gets status 503, unless busy has its route. Refusals are metered under their route's pattern.
func guard(h, busy *http.ServeMux, cfg Config, metered meter, hasToken func(*http.Request) bool) http.Handler {
	clients := lru.MustNew[netip.Prefix, *clientRates](maxClients)
	anonymous, authenticated := newSlots(cfg.Requests, routingTimeout), newSlots(cfg.Requests, publishTimeout)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		client := ratesOf(clients, clientOf(r), cfg.Rate)
		pool, ctx := authenticated, r.Context()
		_, pattern := h.Handler(r)
		refuse := func(status int, why string) {
			reject := func(w http.ResponseWriter, r *http.Request) { rejectTemporarily(w, r, status, why) }
			metered.measure(cmp.Or(pattern[strings.IndexByte(pattern, ' ')+1:], "/"), http.HandlerFunc(reject)).ServeHTTP(w, r)
		}
		waits := patienceOf(r, pattern)
		valid, allowed := client.admit(r, hasToken, waits, cfg.Rate == 0)
		switch {
		case !allowed:
			refuse(http.StatusTooManyRequests, fmt.Sprintf("more than %g requests per second", cmp.Or(cfg.Rate, DefaultRate)))
			return
		case !valid:
			pool, ctx = anonymous, context.WithValue(ctx, limiterKey{}, client.requests)
		}
		if err := checkRoute(h, pattern, r); err != nil {
			w.Header().Set("Access-Control-Allow-Origin", "*")
			writeError(w, err)
			return
		}
		for _, slots := range pool.neededBy(r) {
			if !acquire(ctx, slots, waits != impatient && cfg.Requests == DefaultRequests) {
				if _, pattern := busy.Handler(r); pattern != "" {
					busy.ServeHTTP(w, r)
					return
				}
				refuse(http.StatusServiceUnavailable, fmt.Sprintf("too many concurrent requests (limit %d)", cap(slots)))
				return
			}
			defer func() { <-slots }()
		}
		// net/http needs the original body in r to reject a request without waiting for the rest.
		limited := r.WithContext(ctx)
		if pool != authenticated || pattern != replacePattern {
			body, release := pool.bytes.Open(w, r)
			defer release()
			limited.Body = body
		}
		h.ServeHTTP(w, limited)
		r.Pattern = limited.Pattern // tracing middleware names spans after the pattern
	})
}

// slots holds the semaphores for one class of clients. Slow uploads can take only half the slots.
type slots struct {
	requests, bodies chan struct{}
	bytes            *httpbody.Budget
}

func newSlots(requests int, maxWait time.Duration) slots {
	return slots{make(chan struct{}, requests), make(chan struct{}, max(1, requests/2)), httpbody.NewBudget(largeBodies, maxBody, maxWait)}
}

func (s slots) neededBy(r *http.Request) []chan struct{} {
	if r.ContentLength != 0 {
		return []chan struct{}{s.requests, s.bodies}
	}
	return []chan struct{}{s.requests}
}

// acquire takes a slot. A patient request waits for one up to pathTimeout.
func acquire(ctx context.Context, slots chan struct{}, patient bool) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
		if !patient {
			return false
		}
	}
	select {
	case slots <- struct{}{}:
		return true
	case <-time.After(pathTimeout):
	case <-ctx.Done():
	}
	return false
}

// A patience says how a request waits for its turn, if its client would not repeat it.
type patience uint8

const (
	impatient patience = iota
	inTurn             // a request for a redirect
	whenSpare          // an announcement, which must leave room for its client's lookups
)

func patienceOf(r *http.Request, pattern string) patience {
	switch {
	case pattern == pathsPattern || pattern == nearestPattern:
		return inTurn
	case pattern == "/routing/v1/" && r.Method == http.MethodPut:
		return whenSpare
	}
	return impatient
}

// clientRates holds the rate limiters of one client.
type clientRates struct {
	requests *rate.Limiter // without the token
	guesses  *rate.Limiter // with a wrong one
}

// ratesOf returns a client's rate limiters, creating them if necessary.
func ratesOf(clients lru.Cache[netip.Prefix, *clientRates], client netip.Prefix, configured float64) *clientRates {
	c, ok := clients.Get(client)
	if !ok {
		perSecond := cmp.Or(configured, DefaultRate)
		limit, burst := rate.Limit(perSecond), max(1, int(burstSeconds*perSecond))
		if perSecond < 0 {
			limit = rate.Inf
		}
		c = &clientRates{rate.NewLimiter(limit, burst), rate.NewLimiter(limit, burst)}
		if configured == 0 && client.Addr().IsLoopback() {
			c.requests.SetLimit(rate.Inf)
		}
		if first, ok, _ := clients.PeekOrAdd(client, c); ok { // A concurrent request has made some.
			return first
		}
	}
	return c
}

// admit reports whether r has the token, and whether it is within the client's rate. A client that
// has guessed too often is refused without a look at its token. A request for a redirect waits
// only at the default rate.
func (c *clientRates) admit(r *http.Request, hasToken func(*http.Request) bool, waits patience, isDefault bool) (valid, allowed bool) {
	switch _, isBearer := bearerOf(r); {
	case !isBearer:
	case c.guesses.Limit() != rate.Inf && c.guesses.Tokens() < 1:
		return false, false
	case hasToken(r):
		return true, true
	default:
		c.guesses.Allow()
	}
	if waits == impatient || (waits == inTurn && !isDefault) {
		return false, c.requests.Allow()
	}
	ctx, cancel := context.WithTimeout(r.Context(), maxRateWait)
	defer cancel()
	if waits == whenSpare {
		return false, awaitRate(context.WithValue(ctx, limiterKey{}, c.requests)) == nil
	}
	return false, c.requests.Wait(ctx) == nil
}

type limiterKey struct{}

// awaitRate waits until a batch may make another lookup, or a client another announcement. It
// leaves half of the client's burst to its other requests.
func awaitRate(ctx context.Context) error {
	limiter, limited := ctx.Value(limiterKey{}).(*rate.Limiter)
	if !limited || limiter.Limit() == rate.Inf {
		return ctx.Err()
	}
	for limiter.Tokens() < float64(limiter.Burst())/2 || !limiter.Allow() {
		if !job.Sleep(ctx, job.Jitter(time.Second)) {
			return ctx.Err()
		}
	}
	return ctx.Err()
}

// rejectTemporarily rejects a request and tells the client to retry after a second.
func rejectTemporarily(w http.ResponseWriter, r *http.Request, status int, why string) {
	setRetryAfter(w.Header(), time.Second)
	w.Header().Set("Access-Control-Allow-Origin", "*")
	if strings.HasPrefix(r.URL.Path, "/routing/v1/") {
		allowAnyOrigin(w.Header())
	}
	noStore(w)
	http.Error(w, why, status)
}

// clientOf returns the key under which a request's sender is rate-limited.
func clientOf(r *http.Request) netip.Prefix { return networkOf(r.RemoteAddr) }

// networkOf returns the address range that is treated as one client: a single IPv4 address or an
// IPv6 /64. All unparsable addresses map to the zero Prefix.
func networkOf(hostPort string) netip.Prefix {
	at, err := netip.ParseAddrPort(hostPort)
	if err != nil {
		return netip.Prefix{}
	}
	addr, bits := at.Addr().Unmap(), 64
	if addr.Is4() || addr.IsLoopback() {
		bits = addr.BitLen()
	}
	return netip.PrefixFrom(addr, bits).Masked()
}
