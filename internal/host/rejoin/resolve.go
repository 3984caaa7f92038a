package rejoin

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/lru"
)

const (
	// resolveWait is how long a search waits for its DNS lookups, because it holds up the others.
	resolveWait = 2 * time.Second
	// resolveTimeout bounds a lookup. A resolver may first try several dead servers for 5 s each.
	resolveTimeout = time.Minute
	// maxNames bounds the number of addresses whose results are kept.
	maxNames = 1024
)

// A resolver looks up the DNS names in the addresses of lost contacts. A lookup that is too slow
// for its search continues, and serves the next one. It is safe for concurrent use.
type resolver struct {
	jobs *job.Group
	dns  *madns.Resolver

	mu    sync.Mutex
	names lru.Cache[string, *dnsName] // by the bytes of the address
}

// A dnsName is an address with a name in it. Its fields are guarded by resolver.mu.
type dnsName struct {
	resolved []multiaddr.Multiaddr // by the last lookup that has ended; empty if it has failed
	done     chan struct{}         // closed when the lookup in flight ends; nil if there is none
}

func newResolver(jobs *job.Group, dns *madns.Resolver) *resolver {
	r := &resolver{jobs: jobs, dns: dns}
	r.names, _ = lru.New[string, *dnsName](maxNames) // fails only for a size below 1
	return r
}

// refresh looks up the names in all concurrently, and waits for them for at most resolveWait.
func (r *resolver) refresh(all []multiaddr.Multiaddr) {
	ctx, cancel := context.WithTimeout(r.jobs.Context(), resolveWait)
	defer cancel()
	var lookups []<-chan struct{}
	for _, a := range all {
		if madns.Matches(a) {
			lookups = append(lookups, r.start(a))
		}
	}
	for _, done := range lookups {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}

// start starts a lookup of a unless one is in flight, and returns a channel that its end closes.
func (r *resolver) start(a multiaddr.Multiaddr) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	name, ok := r.names.Get(string(a.Bytes()))
	if !ok {
		name = new(dnsName)
		r.names.Add(string(a.Bytes()), name)
	}
	if name.done == nil {
		name.done = make(chan struct{})
		r.jobs.Go(func() { r.lookUp(a, name) })
	}
	return name.done
}

func (r *resolver) lookUp(a multiaddr.Multiaddr, name *dnsName) {
	ctx, cancel := context.WithTimeout(r.jobs.Context(), resolveTimeout)
	defer cancel()
	resolved, _ := r.dns.Resolve(ctx, a) // An unresolvable name cannot be dialed.
	r.mu.Lock()
	defer r.mu.Unlock()
	close(name.done)
	name.resolved, name.done = resolved, nil
}

// latest returns the addresses for which a has stood in its last lookup, or a if it has no name.
func (r *resolver) latest(a multiaddr.Multiaddr) []multiaddr.Multiaddr {
	if !madns.Matches(a) {
		return []multiaddr.Multiaddr{a}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if name, ok := r.names.Peek(string(a.Bytes())); ok {
		return slices.Clone(name.resolved)
	}
	return nil
}
