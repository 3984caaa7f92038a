package stores

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"net/url"
	"sync"
	"time"
)

// A store that passes the check of its own daemon may be behind a NAT or a firewall for others. In
// a private overlay, the client's daemon therefore connects to its port, and sends nothing. In an
// open one, strangers could scan ports with that.

const (
	reachTTL     = 20 * time.Second
	reachTimeout = 3 * time.Second
	// reachSlack is how long the first redirect waits for a connection, in addition to two round
	// trips.
	reachSlack = 250 * time.Millisecond
	maxReaches = 1024
)

// reaches holds the latest connection attempts, by address.
type reaches struct {
	mu     sync.Mutex
	probes map[string]*reach
}

type reach struct {
	*probe
	former *probe // applies until probe has a result; may be nil
}

// Reachable returns those of the URLs of a server at the given RTT to which this host can connect.
func (s *Service) Reachable(ctx context.Context, urls []string, rtt time.Duration) (reachable []string) {
	if !s.Private {
		return urls
	}
	attempts := make([]*reach, len(urls))
	for i, storeURL := range urls {
		attempts[i] = s.tryPort(storeURL)
	}
	for i, r := range attempts {
		if r == nil || !r.hasFailed(ctx, 2*rtt+reachSlack) {
			reachable = append(reachable, urls[i])
		}
	}
	return reachable
}

func (r *reach) hasFailed(ctx context.Context, limit time.Duration) bool {
	if r.former != nil {
		limit = 0
	}
	failed, known := r.await(ctx, limit)
	if !known && r.former != nil {
		failed, known = r.former.await(ctx, 0)
	}
	return failed || !known
}

// tryPort returns a recent attempt to connect to a store, or nil if there is none.
func (s *Service) tryPort(storeURL string) *reach {
	u, err := url.Parse(storeURL)
	if err != nil {
		return nil
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil && ip.Unmap().IsLinkLocalUnicast() {
		return nil
	}
	address := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme]))
	s.reaches.mu.Lock()
	defer s.reaches.mu.Unlock()
	last := s.reaches.probes[address]
	if last != nil && time.Since(last.began) < reachTTL {
		return last
	}
	if s.reaches.probes == nil || len(s.reaches.probes) >= maxReaches {
		s.reaches.probes = map[string]*reach{}
	}
	r := &reach{probe: newProbe()}
	if last != nil && time.Since(last.began) < 2*reachTTL {
		r.former = last.probe
	}
	if !s.group.Go(func() {
		defer close(r.done)
		ctx, cancel := context.WithTimeout(s.group.Context(), reachTimeout)
		defer cancel()
		c, err := s.Dial(ctx, address)
		if r.failed = err != nil; err == nil {
			c.Close()
		}
	}) {
		return nil
	}
	s.reaches.probes[address] = r
	return r
}
