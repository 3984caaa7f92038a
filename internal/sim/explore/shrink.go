package explore

import "slices"

// maxTries limits the number of runs spent on shrinking one scenario.
const maxTries = 60

// shrinker minimizes a scenario that violates an oracle.
type shrinker struct {
	oracle   string
	try      runFunc
	progress func()
	best     Scenario
	outcome  outcome // result of running best
	tries    int
}

// shrink removes faults one by one, then nodes, time, objects and batches, until
// nothing more can be removed.
func (s *shrinker) shrink() {
	for again := true; again; {
		again = s.fewerFaults()
		for _, number := range []struct {
			of    func(*Scenario) *int
			least int
		}{
			{func(x *Scenario) *int { return &x.Nodes }, 2},
			{func(x *Scenario) *int { return &x.Seconds }, 5},
			{func(x *Scenario) *int { return &x.Objects }, 0},
			{func(x *Scenario) *int { return &x.Batch }, 0},
		} {
			again = s.less(number.of, number.least) || again
		}
	}
	settled := s.best
	settled.Grown = false
	s.accept(settled)
}

func (s *shrinker) fewerFaults() (changed bool) {
	for i := 0; i < len(s.best.Faults); {
		less := s.best
		less.Faults = slices.Delete(slices.Clone(less.Faults), i, i+1)
		if s.accept(less) {
			changed = true
		} else {
			i++
		}
	}
	return changed
}

// less shrinks one numeric field while the failure persists. It tries the minimum first, then steps
// of a half, a quarter and an eighth of the distance to the minimum.
func (s *shrinker) less(of func(*Scenario) *int, least int) (changed bool) {
	for part := 1; part <= 8; {
		smaller := s.best
		n := of(&smaller)
		by := (*n - least) / part
		if by <= 0 {
			return changed
		}
		*n -= by
		if s.accept(smaller) {
			changed = true
		} else {
			part *= 2
		}
	}
	return changed
}

// accept runs a smaller scenario and keeps it if it violates the same oracle.
func (s *shrinker) accept(x Scenario) bool {
	if s.tries >= maxTries || x.same(s.best) {
		return false
	}
	s.tries++
	s.progress()
	v, err := s.try(x)
	if err != nil || !v.breaks(s.oracle) {
		return false // a scenario that cannot run does not reproduce the failure
	}
	s.best, s.outcome = x, v
	return true
}

func (s Scenario) same(x Scenario) bool { return s.Command() == x.Command() }
