package replicas

import (
	"math"
	"math/rand/v2"
	"slices"
)

// DefaultWeight is the weight of a replica whose node has set none.
const DefaultWeight = 100

// drained is the Reason of a replica with weight 0. Picker.Avoided is not told of it.
const drained Reason = "drained"

// Weight returns the replica's share of the calls, relative to those that are equally near and
// good. It is DefaultWeight until SetWeight is called.
func (s *State) Weight() int { return DefaultWeight + s.weightOffset }

// SetWeight sets the weight. With 0, the replica gets calls only if no other works.
func (s *State) SetWeight(weight int) { s.weightOffset = weight - DefaultWeight }

// avoidDrained passes over the replicas with weight 0 if another one works, however far it is.
func (all estimates) avoidDrained() {
	works := false
	for i := range all {
		e := &all[i]
		works = works || (e.Weight() > 0 && e.avoided == "" && e.loss <= poorLoss)
	}
	for i := range all {
		if works && all[i].Weight() == 0 {
			all[i].avoided = drained
		}
	}
}

// lessLoaded draws a replica in proportion to the weights, and returns it or a less loaded one of
// the same weight. A lighter one is always less loaded, and would get more than its share.
func lessLoaded(all []*estimate, rng *rand.Rand) *estimate {
	if slices.ContainsFunc(all, func(e *estimate) bool { return e.Weight() != all[0].Weight() }) {
		weight := drawWeight(all, rng)
		all = slices.DeleteFunc(slices.Clone(all), func(e *estimate) bool { return e.Weight() != weight })
	}
	i := rng.IntN(len(all))
	if len(all) > 1 {
		other := all[(i+1+rng.IntN(len(all)-1))%len(all)]
		if other.inFlight < all[i].inFlight && !other.errsMore(all[i]) {
			return other
		}
	}
	return all[i]
}

// drawWeight returns the weight of a replica that is drawn in proportion to it.
func drawWeight(all []*estimate, rng *rand.Rand) (weight int) {
	sum := 0
	for _, e := range all {
		sum += e.Weight()
		if sum > 0 && rng.IntN(sum) < e.Weight() {
			weight = e.Weight()
		}
	}
	return weight
}

// weightedScore returns the rank of the replica in weighted rendezvous hashing, where the highest
// wins.
func (s *State) weightedScore() float64 {
	return math.Log((float64(s.Score)+1)/(1<<64)) / float64(s.Weight())
}
