package register

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// formerMemberDelay is how long a former member stays discoverable. It leads proposers to the new
	// members until those have advertised themselves.
	formerMemberDelay = time.Minute
	// advertiseRetryInterval is the time between attempts to advertise a register.
	advertiseRetryInterval  = 2 * time.Second
	maxConcurrentAdvertises = 16
	// maxAdvertiseWait is how long a reply waits for an advertisement. It is below newMemberTimeout.
	maxAdvertiseWait = 3 * time.Second
)

// An advertiser keeps a node discoverable for the registers that it is a member of.
type advertiser struct {
	service *Service
	wake    job.Signal

	mu       sync.Mutex
	isMember map[string]bool
	due      map[string]time.Time // when to apply the entries of isMember that are not in effect yet
	running  map[string]bool
	// attempted has a channel for each new membership, which is closed after the first attempt.
	attempted map[string]chan struct{}
}

func newAdvertiser(s *Service) *advertiser {
	return &advertiser{
		service: s, wake: job.NewSignal(),
		isMember: make(map[string]bool), due: make(map[string]time.Time),
		running: make(map[string]bool), attempted: make(map[string]chan struct{}),
	}
}

// set records whether this node is a member of the named register.
func (a *advertiser) set(name string, isMember bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if was, known := a.isMember[name]; known && was == isMember {
		return
	}
	a.isMember[name], a.due[name] = isMember, time.Now()
	if !isMember {
		a.due[name] = time.Now().Add(formerMemberDelay)
	} else if a.attempted[name] == nil {
		a.attempted[name] = make(chan struct{})
	}
	a.wake.Notify()
}

// await waits for the first attempt to advertise the named register, if that is pending.
func (a *advertiser) await(ctx context.Context, name string) {
	a.mu.Lock()
	attempted := a.attempted[name]
	a.mu.Unlock()
	if attempted == nil {
		return
	}
	select {
	case <-attempted:
	case <-time.After(maxAdvertiseWait):
	case <-ctx.Done():
	}
}

func (a *advertiser) endAttempt(name string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if attempted := a.attempted[name]; attempted != nil {
		close(attempted)
		delete(a.attempted, name)
	}
	delete(a.running, name)
	if _, changed := a.due[name]; changed {
		a.wake.Notify()
	} else if err != nil {
		logger.Debugw("cannot advertise a register, will retry", "register", name, "error", err)
		a.due[name] = time.Now().Add(advertiseRetryInterval)
		a.wake.Notify()
	}
}

func (a *advertiser) run(ctx context.Context) {
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentAdvertises)
	defer func() { _ = calls.Wait() }() // always nil
	for {
		for name, isMember := range a.takeDue() {
			calls.Go(func() error {
				a.endAttempt(name, a.service.advertise(ctx, name, isMember))
				return nil
			})
		}
		select {
		case <-a.wake:
		case <-a.nextCheck():
		case <-ctx.Done():
			return
		}
	}
}

func (a *advertiser) takeDue() map[string]bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	due := make(map[string]bool)
	for name, at := range a.due {
		if !time.Now().Before(at) && !a.running[name] {
			due[name] = a.isMember[name]
			a.running[name] = true
			delete(a.due, name)
		}
	}
	return due
}

// nextCheck returns a channel that fires when work may be due, or nil if there is none.
func (a *advertiser) nextCheck() <-chan time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.due) == 0 {
		return nil
	}
	return time.After(advertiseRetryInterval)
}
