package delegated

import (
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/lru"
)

const (
	burstSeconds = 4      // a client's burst size, in seconds of its request rate
	maxClients   = 10_000 // number of clients whose rate limiters are cached
	largeBodies  = 2      // bodies of the maximum size that one class of clients may have in memory
)

// guard wraps h with limits on each client's request rate, on the number of requests in flight, and
// on the size and read time of request bodies. Requests with a valid token have slots of their own,
// which anonymous clients cannot occupy.
func guard(h http.Handler, cfg Config, hasToken func(*http.Request) bool) (http.Handler, error) {
	clients, err := lru.New[netip.Prefix, *rate.Limiter](maxClients)
	if err != nil {
		return nil, err
	}
	anonymous, authenticated := newSlots(cfg.Requests, routingTimeout), newSlots(cfg.Requests, publishTimeout)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The rate limit comes first, because it also limits guessing the token.
		if cfg.Rate > 0 && !limiterOf(clients, clientOf(r), cfg.Rate).Allow() {
			rejectTemporarily(w, http.StatusTooManyRequests, fmt.Sprintf("more than %g requests per second", cfg.Rate))
			return
		}
		pool := anonymous
		if hasToken(r) {
			pool = authenticated
		}
		for _, slots := range pool.neededBy(r) {
			select {
			case slots <- struct{}{}:
				defer func() { <-slots }()
			default:
				rejectTemporarily(w, http.StatusServiceUnavailable, fmt.Sprintf("too many concurrent requests (limit %d)", cap(slots)))
				return
			}
		}
		body, release := pool.bytes.Open(w, r)
		defer release()
		// net/http needs the original body in r to reject a request without waiting for the rest.
		limited := r.WithContext(r.Context())
		limited.Body = body
		h.ServeHTTP(w, limited)
		r.Pattern = limited.Pattern // tracing middleware names spans after the pattern
	}), nil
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

// limiterOf returns a client's rate limiter, creating it if necessary. A new client's concurrent
// first requests may each create one; this race is harmless.
func limiterOf(clients lru.Cache[netip.Prefix, *rate.Limiter], client netip.Prefix, perSecond float64) *rate.Limiter {
	l, ok := clients.Get(client)
	if !ok {
		l = rate.NewLimiter(rate.Limit(perSecond), max(1, int(burstSeconds*perSecond)))
		clients.Add(client, l)
	}
	return l
}

// rejectTemporarily rejects a request and tells the client to retry after a second.
func rejectTemporarily(w http.ResponseWriter, status int, why string) {
	setRetryAfter(w.Header(), time.Second)
	w.Header().Set("Access-Control-Allow-Origin", "*")
	w.Header().Set("Cache-Control", "no-store")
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
	if addr.Is4() {
		bits = 32
	}
	p, err := addr.WithZone("").Prefix(bits)
	if err != nil {
		return netip.Prefix{}
	}
	return p
}
