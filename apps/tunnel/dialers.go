package tunnel

import (
	"fmt"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
)

// dialerTTL is how long an unused dialer is kept at least.
const dialerTTL = 24 * time.Hour

// A dialerCache shares one dialer among all users of a service with the same options. A dialer is
// closed with its last user unless keep was called, so that a request to the proxy for a name that
// does not exist leaves no watch behind.
type dialerCache struct {
	node    *tapestry.Node
	mu      sync.Mutex
	entries map[string]*cachedDialer
}

type cachedDialer struct {
	*service.Dialer
	cache    *dialerCache
	key      string
	users    int
	kept     bool
	released time.Time
}

// acquire returns the dialer for spec, which the caller must release.
func (c *dialerCache) acquire(spec ConnectSpec) *cachedDialer {
	spec.Listen = ""
	key := fmt.Sprintf("%#v", spec)
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.entries[key]
	if d == nil {
		c.expire()
		d = &cachedDialer{Dialer: service.NewDialer(c.node, spec.dialOptions()...), cache: c, key: key}
		c.entries[key] = d
	}
	d.users++
	return d
}

// expire closes the dialers that have been unused for dialerTTL. Their connections stay open.
func (c *dialerCache) expire() {
	for key, d := range c.entries {
		if d.users == 0 && time.Since(d.released) > dialerTTL {
			delete(c.entries, key)
			d.Close()
		}
	}
}

// keep retains the dialer for later users. An idle dialer ends its watch and sessions by itself.
func (d *cachedDialer) keep() {
	d.cache.mu.Lock()
	defer d.cache.mu.Unlock()
	d.kept = true
}

func (d *cachedDialer) release() {
	d.cache.mu.Lock()
	defer d.cache.mu.Unlock()
	d.users--
	d.released = time.Now()
	if d.users == 0 && !d.kept {
		delete(d.cache.entries, d.key)
		d.Close()
	}
}

func (c *dialerCache) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range c.entries {
		d.Close()
	}
}
