package register

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A member notices that it has lost a record when it gets a request for that register. An idle
// register gets none, and could lose one disk after another. So the members read each other's
// records: periodically, and when one of them has restarted.

const (
	checkInterval = 10 * time.Minute
	// A member that does not answer is tried checkAttempts times, checkRetryInterval apart.
	checkAttempts       = 5
	checkRetryInterval  = time.Second
	checkTimeout        = 3 * time.Second
	maxConcurrentChecks = 16
)

// A checker reads the records that the other members have of this node's registers.
type checker struct {
	service *Service
	self    idspace.ID
	wake    job.Signal

	mu      sync.Mutex
	members map[string][]idspace.ID // of each register that this node is a member of
	due     map[idspace.ID]bool     // nodes to check next
}

func newChecker(s *Service, self idspace.ID) *checker {
	return &checker{service: s, self: self, wake: job.NewSignal(), members: make(map[string][]idspace.ID), due: make(map[idspace.ID]bool)}
}

// set records the members of the named register.
func (c *checker) set(name string, members []idspace.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.members[name] = members; !slices.Contains(members, c.self) {
		delete(c.members, name)
	}
}

func (c *checker) neighborChanged(id idspace.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.members) > 0 {
		c.due[id] = true
		c.wake.Notify()
	}
}

func (c *checker) run(ctx context.Context) {
	periodic := time.NewTicker(checkInterval)
	defer periodic.Stop()
	for {
		all := false
		select {
		case <-periodic.C:
			all = true
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		var calls errgroup.Group
		calls.SetLimit(maxConcurrentChecks)
		for id, names := range c.takeDue(all) {
			calls.Go(func() error {
				c.check(ctx, id, names)
				return nil
			})
		}
		_ = calls.Wait() // always nil
	}
}

// takeDue returns the registers to read, by member.
func (c *checker) takeDue(all bool) map[idspace.ID][]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := make(map[idspace.ID][]string)
	for name, members := range c.members {
		for _, id := range members {
			if id != c.self && (all || c.due[id]) {
				names[id] = append(names[id], name)
			}
		}
	}
	clear(c.due)
	return names
}

// check reads the named records of one member, which makes it recover those that it has lost.
func (c *checker) check(ctx context.Context, id idspace.ID, names []string) {
	for failures := 0; len(names) > 0 && failures < checkAttempts && ctx.Err() == nil; {
		within, cancel := context.WithTimeout(ctx, checkTimeout)
		_, err := c.service.send(within, id, &wire.RegisterRequest{Name: names[0]})
		cancel()
		if err == nil || errors.Is(err, ErrUnfit) {
			names = names[1:]
			continue
		}
		failures++
		job.Sleep(ctx, checkRetryInterval)
	}
}
