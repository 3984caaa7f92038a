package smallworld

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

const (
	// latency is the delay of every message outside the explored part of a run.
	latency = 5 * time.Millisecond
	// checkInterval is the interval between convergence checks.
	checkInterval = 500 * time.Millisecond
)

// run advances the scene by d of virtual time, with a fixed message latency and timers firing when
// due.
func (s *scene) run(d time.Duration) {
	for end := s.now.Add(d); s.now < end; {
		s.round()
		until := min(end, s.now.Add(latency))
		if !s.inFlight() {
			m := s.next()
			if m == nil || m.due().at >= end {
				s.now = end
				return
			}
			until = max(s.now, m.due().at)
		}
		for m := s.next(); m != nil && m.due().at <= until; m = s.next() {
			s.tick()
		}
		s.now = max(s.now, until)
	}
}

// round delivers the messages that are in flight when it is called.
func (s *scene) round() {
	many := make([]int, len(s.links))
	for i := range s.links {
		many[i] = len(s.links[i].queue)
	}
	for i, n := range many {
		for range n {
			if len(s.links[i].queue) > 0 { // the queue is cleared if its receiver has just left
				s.deliver(i)
			}
		}
	}
}

func (s *scene) inFlight() bool {
	for i := range s.links {
		if len(s.links[i].queue) > 0 {
			return true
		}
	}
	return false
}

// settle performs the remaining acts and waits for the overlay to converge.
func (s *scene) settle(patience time.Duration) (err error) {
	for i, done := range s.done {
		if !done {
			s.act(i)
		}
	}
	for end := s.now.Add(patience); s.now < end; {
		s.run(checkInterval)
		err = s.checkConverged()
		if err == nil {
			return nil
		}
		for _, m := range s.machines {
			if m.refused && !m.down {
				m.join(-1) // retry, as an operator would
			}
		}
	}
	return fmt.Errorf("not converged within %v: %w", patience, err)
}

// checkConverged returns an error unless the overlay has converged: every live machine is a member,
// its tables satisfy their invariants, and its route to every key ends at the true root.
func (s *scene) checkConverged() error {
	var up []*machine
	var ids []idspace.ID
	for _, m := range s.machines {
		if m.down {
			continue
		}
		if m.leaving || !m.node.Active() {
			return fmt.Errorf("machine %d is %s", m.number, m.node.Status(s.now).Phase)
		}
		up, ids = append(up, m), append(ids, m.id)
	}
	for _, m := range up {
		if err := m.node.Check(); err != nil {
			return fmt.Errorf("machine %d: %w", m.number, err)
		}
		for _, key := range s.keys {
			if err := s.follow(m, key, surrogate.Root(idspace.Hex, ids, key)); err != nil {
				return err
			}
		}
	}
	return nil
}

// keysOf returns a key with each first digit, and the identifiers of the machines.
func keysOf(machines []*machine) (keys []idspace.ID) {
	for d := range idspace.Digit(idspace.Hex.Radix()) {
		keys = append(keys, idspace.Hex.WithDigit(idspace.Hash([]byte("small world")), 0, d))
	}
	for _, m := range machines {
		keys = append(keys, m.id)
	}
	return keys
}

// follow checks that the route from m to key makes progress at each hop and ends at root.
func (s *scene) follow(m *machine, key, root idspace.ID) error {
	for at := m; ; {
		hop := at.node.NextHop(key)
		next := s.find(hop.To)
		switch {
		case hop.Wait || next == nil || next.down:
			return fmt.Errorf("from machine %d the way to %s stops at machine %d", m.number, key.Short(), at.number)
		case hop.Rule == wire.Rule_RULE_ROOT && at.id == root:
			return nil
		case hop.Rule == wire.Rule_RULE_ROOT:
			return fmt.Errorf("machine %d takes machine %d for the root of %s, which is machine %d",
				m.number, at.number, key.Short(), s.find(root).number)
		case !idspace.Hex.Closer(next.id, at.id, key):
			return fmt.Errorf("machine %d passes %s on to machine %d, which is no closer", at.number, key.Short(), next.number)
		}
		at = next
	}
}
