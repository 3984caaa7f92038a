package delta

import (
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

const (
	// memberTTL is how long after its last request a client counts as a member of its crowd.
	memberTTL = time.Minute
	// maxMembers is the number of members of all crowds that a server remembers.
	maxMembers = 1 << 14
)

// A member is a client that updates a file or folder, and shares its download.
type member struct {
	crowd tapestry.GUID
	peer  peer.ID
}

// A census counts the members of crowds. It is safe for concurrent use.
type census struct {
	mu    sync.Mutex
	seen  lru.Cache[member, time.Time]
	sizes map[tapestry.GUID]int
}

func newCensus() *census {
	c := &census{sizes: map[tapestry.GUID]int{}}
	c.seen, _ = lru.NewWithEvict(maxMembers, c.leave) // The size is valid.
	return c
}

// count records a request of m, and returns the size of its crowd.
func (c *census) count(m member) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.seen.Contains(m) {
		c.sizes[m.crowd]++
	}
	now := time.Now()
	c.seen.Add(m, now)
	for {
		if _, seen, _ := c.seen.GetOldest(); now.Sub(seen) < memberTTL {
			return c.sizes[m.crowd]
		}
		c.seen.RemoveOldest()
	}
}

func (c *census) leave(m member, _ time.Time) {
	c.sizes[m.crowd]--
	if c.sizes[m.crowd] == 0 {
		delete(c.sizes, m.crowd)
	}
}
