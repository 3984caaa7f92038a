package register

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// formerMemberDelay is how long a former member stays discoverable. It leads proposers to the new
	// members until those have advertised themselves.
	formerMemberDelay = time.Minute
	// advertiseRetryInterval is the time between attempts to advertise a register.
	advertiseRetryInterval  = 2 * time.Second
	maxConcurrentAdvertises = 16
)

// An advertiser keeps a node discoverable for the registers that it is a member of.
type advertiser struct {
	service *Service
	wake    job.Signal

	mu       sync.Mutex
	isMember map[string]bool
	due      map[string]time.Time // when to apply the entries of isMember that are not in effect yet
}

func newAdvertiser(s *Service) *advertiser {
	return &advertiser{service: s, wake: job.NewSignal(), isMember: make(map[string]bool), due: make(map[string]time.Time)}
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
	}
	a.wake.Notify()
}

func (a *advertiser) run(ctx context.Context) {
	for {
		var calls errgroup.Group
		calls.SetLimit(maxConcurrentAdvertises)
		for name, isMember := range a.takeDue() {
			calls.Go(func() error {
				if err := a.service.advertise(ctx, name, isMember); err != nil {
					logger.Debugw("cannot advertise a register, will retry", "register", name, "error", err)
					a.retry(name)
				}
				return nil
			})
		}
		_ = calls.Wait() // always nil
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
		if !time.Now().Before(at) {
			due[name] = a.isMember[name]
			delete(a.due, name)
		}
	}
	return due
}

func (a *advertiser) retry(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, changed := a.due[name]; !changed {
		a.due[name] = time.Now().Add(advertiseRetryInterval)
	}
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
