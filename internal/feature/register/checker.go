package register

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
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
	// A member looks its registers up rivalDelay apart, and then waits for rivalInterval.
	rivalDelay    = time.Second
	rivalInterval = time.Minute
)

// A checker reads the records that the other members have of this node's registers.
type checker struct {
	service *Service
	wake    job.Signal
	rivaled sync.Map // the names of the registers that exist twice

	mu      sync.Mutex
	members map[string][]idspace.ID // of each register that this node is a member of
	due     map[idspace.ID]bool     // nodes to check next
}

func newChecker(s *Service) *checker {
	return &checker{service: s, wake: job.NewSignal(), members: make(map[string][]idspace.ID), due: make(map[idspace.ID]bool)}
}

// set records the members of the named register.
func (c *checker) set(name string, members []idspace.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.members[name] = members; !slices.Contains(members, c.service.node.Self) {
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
	periodic := time.Tick(checkInterval)
	for {
		all := false
		select {
		case <-periodic:
			all = true
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		reads := c.takeDue(all)
		overlay.CallEach(slices.Collect(maps.Keys(reads)), maxConcurrentChecks, func(id idspace.ID) {
			// A recovery that is just giving up ignores the first read.
			if lost := c.check(ctx, id, reads[id]); len(lost) > 0 && job.Sleep(ctx, recoveryTimeout+recoveryInterval) {
				c.check(ctx, id, lost)
			}
		})
	}
}

// takeDue returns the reads to send, by member.
func (c *checker) takeDue(all bool) map[idspace.ID][]*wire.RegisterRequest {
	c.mu.Lock()
	defer c.mu.Unlock()
	reads := make(map[idspace.ID][]*wire.RegisterRequest)
	for name, members := range c.members {
		for _, id := range members {
			if id != c.service.node.Self && (all || c.due[id]) {
				reads[id] = append(reads[id], &wire.RegisterRequest{Name: name, Members: wire.PackIDs(members)})
			}
		}
	}
	clear(c.due)
	return reads
}

// check sends reads to one member, which makes it recover the records that it has lost. It
// returns the reads of those.
func (c *checker) check(ctx context.Context, id idspace.ID, reads []*wire.RegisterRequest) (lost []*wire.RegisterRequest) {
	for failures := 0; len(reads) > 0 && failures < checkAttempts && ctx.Err() == nil; {
		within, cancel := context.WithTimeout(ctx, checkTimeout)
		_, err := c.service.send(within, id, reads[0])
		cancel()
		if errors.Is(err, ErrLost) {
			lost = append(lost, reads[0])
		}
		if err == nil || errors.Is(err, ErrUnfit) {
			reads = reads[1:]
			continue
		}
		failures++
		job.Sleep(ctx, checkRetryInterval)
	}
	return lost
}

// watchRivals finds the registers that were created twice, with different members, as can happen on
// the two sides of a partition.
func (c *checker) watchRivals(ctx context.Context) {
	for job.Sleep(ctx, rivalInterval) {
		c.mu.Lock()
		registers := maps.Clone(c.members)
		c.mu.Unlock()
		for name, members := range registers {
			servers, err := c.service.node.Locate(ctx, registerKey(name), everyServer)
			twice := slices.ContainsFunc(servers, func(s env.Replica) bool { return !slices.Contains(members, s.Server) })
			for range 2 { // One pass can see the members both before and after a change.
				twice = twice && c.countMajorities(ctx, name, servers) > 1
			}
			if twice {
				c.rivaled.Store(name, true)
				logger.Errorw("this node does not vote on a register", "register", name, "error", errTwoRegisters)
			} else if err == nil {
				c.rivaled.Delete(name)
			}
			job.Sleep(ctx, rivalDelay)
		}
	}
}

// countMajorities returns the number of member sets that a majority of their own members holds to
// be the only one. A single register never has two.
func (c *checker) countMajorities(ctx context.Context, name string, servers []env.Replica) (n int) {
	holders := make(map[string]int)
	for _, server := range servers {
		s := c.service.read(ctx, server.Server, name).GetState()
		if members := wire.IDs(s.GetMembers()); len(s.GetNext()) == 0 && slices.Contains(members, server.Server) {
			holders[string(s.Members)]++
			if holders[string(s.Members)] == len(members)/2+1 {
				n++
			}
		}
	}
	return n
}
