package rejoin

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

const (
	// lookupTimeout bounds a lookup. A resolver may first try several dead servers for 5 s each.
	lookupTimeout = time.Minute
	// maxLookups bounds the lookups that may outlast their callers.
	maxLookups = 32
	// maxNames and maxIPs bound the names whose results are kept, and the size of each result.
	maxNames = 1024
	maxIPs   = 32
)

// A dnsCache is a resolver whose IP lookups continue when their caller gives up. A caller that
// cannot wait gets the previous result. It is safe for concurrent use.
type dnsCache struct {
	madns.BasicResolver
	jobs    *job.Group
	results lru.Cache[string, []net.IPAddr]

	mu       sync.Mutex
	inFlight map[string]chan struct{} // each is closed when its lookup ends
}

func newDNSCache(jobs *job.Group, dns madns.BasicResolver) *dnsCache {
	c := &dnsCache{BasicResolver: dns, jobs: jobs, inFlight: map[string]chan struct{}{}}
	c.results, _ = lru.New[string, []net.IPAddr](maxNames) // fails only for a size below 1
	return c
}

// LookupIPAddr returns the addresses of a host name, or none if no lookup has found any yet.
func (c *dnsCache) LookupIPAddr(ctx context.Context, name string) ([]net.IPAddr, error) {
	if done := c.start(name); done == nil {
		c.lookUp(ctx, name)
	} else {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	ips, _ := c.results.Get(name)
	return ips, nil
}

// start starts a lookup in the background, unless one is in flight. It returns a channel that is
// closed when the lookup ends, or nil if there is no room for it.
func (c *dnsCache) start(name string) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if done, ok := c.inFlight[name]; ok || len(c.inFlight) == maxLookups {
		return done
	}
	done := make(chan struct{})
	c.inFlight[name] = done
	c.jobs.Go(func() {
		ctx, cancel := context.WithTimeout(c.jobs.Context(), lookupTimeout)
		defer cancel()
		c.lookUp(ctx, name)
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.inFlight, name)
		close(done)
	})
	return done
}

// lookUp updates the result for name. A failure keeps the old one, unless the name does not exist.
func (c *dnsCache) lookUp(ctx context.Context, name string) {
	ips, err := c.BasicResolver.LookupIPAddr(ctx, name)
	if err == nil {
		c.results.Add(name, slices.Clone(ips[:min(len(ips), maxIPs)]))
	} else if dnsErr, ok := errors.AsType[*net.DNSError](err); ok && dnsErr.IsNotFound {
		c.results.Remove(name)
	}
}
