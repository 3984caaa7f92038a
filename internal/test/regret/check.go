package regret

import (
	"fmt"
	"slices"
	"time"
)

// A player may serve a share maxLoss of the calls less than the oracle. Its mean latency may be
// twice the oracle's plus latencySlack, and it may send a share maxAbroad more to other zones, or
// to replicas with weight 0.
const (
	maxLoss      = 0.05
	latencySlack = 20 * time.Millisecond
	maxAbroad    = 0.2
)

// WorstLoss is the Regret.Loss that no scenario may exceed. The other bounds hold only for most: a
// player learns from chance events, and pays a call for each replica that it tests.
const WorstLoss = 0.25

// A Player makes the calls of a world's scenario. It passes each offer to World.Serve, and each
// reply that arrives in time to World.Served.
type Player func(*World)

// A Regret tells how far a player is behind the oracle.
type Regret struct {
	Loss float64 // the share of the calls, in the worst phase
	// Added is the most by which the mean distance of a phase exceeds the oracle's, beyond a
	// twentieth of that. Phases in which only the oracle can see a queue do not count.
	Added   time.Duration
	Failure string // describes a bound that the player has exceeded, or is empty
}

// Check plays a scenario.
func Check(s Scenario, play Player) Regret {
	player, oracle := newWorld(s), newWorld(s)
	play(player)
	playOracle(oracle)
	var r Regret
	for phase, got := range player.scores {
		want := oracle.scores[phase]
		loss := float64(want.served-got.served) / float64(s.Measured)
		r.Loss = max(r.Loss, loss)
		if want.served > 0 && !s.limitsCapacity(phase) {
			r.Added = max(r.Added, got.meanWay()-want.meanWay()*21/20)
		}
		isSlow := want.served > 0 && got.mean() > 2*want.mean()+latencySlack
		strays := !s.limitsCapacity(phase) && float64(max(got.abroad-want.abroad, got.drained-want.drained)) > maxAbroad*float64(s.Measured)
		if loss > maxLoss || isSlow || strays {
			r.Failure += fmt.Sprintf("phase %d: %v; the oracle: %v\n", phase, got, want)
		}
	}
	return r
}

// limitsCapacity reports whether a phase has a replica that only the oracle can fill to the brim.
func (s Scenario) limitsCapacity(phase int) bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.Faults[phase] == Queues || r.Faults[phase] == Sheds })
}

func (s score) mean() time.Duration { return s.latency / time.Duration(max(s.served, 1)) }

func (s score) meanWay() time.Duration { return s.way / time.Duration(max(s.served, 1)) }

func (s score) String() string {
	return fmt.Sprintf("%d served in %v, %d of them outside the zone, %d with weight 0", s.served, s.mean().Round(ms), s.abroad, s.drained)
}

// Explain shrinks a scenario that fails, and describes the result.
func Explain(s Scenario, play Player) string {
	for {
		smaller := s.simplifications()
		i := slices.IndexFunc(smaller, func(s Scenario) bool { return s.isFair() && Check(s, play).Failure != "" })
		if i < 0 {
			return fmt.Sprintf("seed %d, shrunk: %v\n%s", s.Seed, s, Check(s, play).Failure)
		}
		s = smaller[i]
	}
}

// simplifications returns the scenarios that are one step simpler than s, the largest steps first.
func (s Scenario) simplifications() (all []Scenario) {
	add := func(applies bool, change func(*Scenario)) {
		if applies {
			next := s.clone()
			change(&next)
			all = append(all, next)
		}
	}
	for phase := range s.Phases {
		add(s.Phases > 1, func(s *Scenario) { s.removePhase(phase) })
	}
	add(s.Objects > 1, func(s *Scenario) { s.Objects = 1 })
	add(s.Tail > 0, func(s *Scenario) { s.Tail = 0 })
	add(s.Burst > 1, func(s *Scenario) { s.Burst = 1 })
	add(s.Cancels, func(s *Scenario) { s.Cancels = false })
	add(s.Tries > 1, func(s *Scenario) { s.Tries = 1 })
	add(s.Prefer != "", func(s *Scenario) { s.Prefer = "" })
	for size := len(s.Replicas) / 2; size > 0; size /= 2 {
		for i := 0; i+size <= len(s.Replicas); i += size {
			add(true, func(s *Scenario) { s.Replicas = slices.Delete(s.Replicas, i, i+size) })
		}
	}
	for i, r := range s.Replicas {
		for phase, fault := range r.Faults {
			add(fault != Works, func(s *Scenario) { s.Replicas[i].Faults[phase] = Works })
		}
	}
	return all
}

func (s Scenario) clone() Scenario {
	s.Replicas = slices.Clone(s.Replicas)
	for i, r := range s.Replicas {
		s.Replicas[i].Faults = slices.Clone(r.Faults)
	}
	return s
}

func (s *Scenario) removePhase(phase int) {
	s.Phases--
	for i, r := range s.Replicas {
		s.Replicas[i].Faults = slices.Delete(r.Faults, phase, phase+1)
	}
}
