package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// This file has the choice of seeds and timeouts for the attempts of a join (join.go).

// nextAttempt moves on to the next seed. It keeps the progress of earlier attempts, because on
// overloaded hosts the last missing message may still be in flight.
func (j *joiner) nextAttempt() {
	slow, unreached := j.attempt.slow, false
	if s := j.attempt.surrogate; !s.IsZero() && j.attempt.stage != incomplete {
		unreached = j.excludeIfUnreached(s)
	}
	timedOut := j.attempt.seedAnswered && j.attempt.stage != refused && j.attempt.stage != incomplete
	if timedOut && !j.attempt.early && (!unreached || len(j.attempt.unreachable) > 1) {
		slow++
	}
	former := j.attempt.former
	if s := j.attempt.surrogate; !s.IsZero() && !slices.Contains(former, s) {
		former = append(former, s)
	}
	j.attempt = joinAttempt{
		stage: seeking, call: j.attempt.call, seeds: j.attempt.seeds, more: j.attempt.more, eager: j.attempt.eager, turn: j.attempt.turn + 1,
		notJoinedRefusals: j.attempt.notJoinedRefusals, slow: slow, unreachable: j.attempt.unreachable,
		former: former[max(0, len(former)-wire.MaxExclude):], inserted: j.attempt.inserted, late: j.attempt.late && j.attempt.inserted,
		failure: "no reply to the join request", earlierRequest: j.attempt.request,
	}
}

// skipUnreachableSeeds passes over the seeds that only this node's neighbors can reach, if it has a
// link to another. Each would cost a timeout. It does so only in the first round, because the
// neighbors may be wrong, and because skipping would use up the rounds within seconds. A founder
// must ask every seed.
func (j *joiner) skipUnreachableSeeds(e env.Env) {
	if j.attempt.turn > len(j.attempt.seeds) || j.foundingClaim.since != 0 || !slices.ContainsFunc(j.attempt.seeds, j.links.Linked) {
		return
	}
	for !j.links.Linked(j.seed()) && !j.candidates.unreachable.freshRelay(e, j.seed()).IsZero() {
		j.attempt.turn++
	}
	j.attempt.early = j.attempt.turn > len(j.attempt.seeds)
}

// maxUnreachableSurrogates limits how many failed surrogates a join request asks routing to avoid.
// A surrogate usually fails because it and the joining node cannot reach each other; the next node
// on the ring then takes its place. Once the limit is reached, the seed itself performs the
// insertion, as the first member to receive the request.
const maxUnreachableSurrogates = wire.MaxExclude - 1

// excludeIfUnreached makes later join requests avoid surrogate id if it seems unable to insert this
// node, and reports whether it excluded id. There are two such cases:
//   - id has never responded to this node directly. Excluding it is faster than confirming that it
//     is unreachable.
//   - id replied but did not complete the insertion, so it may be malicious.
//
// If id was merely slow, its Inserted message is still accepted later.
func (j *joiner) excludeIfUnreached(id idspace.ID) bool {
	_, reached := j.links.RTT(id)
	stalled := j.attempt.stage == inserting && !j.attempt.inserted
	if reached && !stalled {
		return false
	}
	if len(j.attempt.unreachable) == maxUnreachableSurrogates || slices.Contains(j.attempt.unreachable, id) {
		return false
	}
	j.attempt.unreachable = append(j.attempt.unreachable, id)
	return true
}

// addSeeds adds seeds that were discovered during a join. The new seeds are tried next, and the
// round count restarts for all seeds.
func (j *joiner) addSeeds(s *env.Seeds) {
	j.attempt.more = j.attempt.more && s.More
	added := slices.DeleteFunc(slices.Clone(s.IDs), func(id idspace.ID) bool {
		return id == j.tables.Self || slices.Contains(j.attempt.seeds, id)
	})
	if len(added) == 0 {
		return
	}
	now := (j.attempt.turn - 1) % len(j.attempt.seeds)
	j.attempt.seeds = slices.Insert(j.attempt.seeds, now+1, added...)
	j.attempt.turn = now + 1
	j.attempt.notJoinedRefusals = 0
	j.foundingClaim.since = 0
}

// dropClientSeeds removes the seeds that are clients, except those in keep, which must list a seed.
// A client would forward requests to its routers, and so keep these from electing a founder.
func (j *joiner) dropClientSeeds(keep []idspace.ID) {
	current := j.seed()
	seeds := slices.DeleteFunc(slices.Clone(j.attempt.seeds), func(id idspace.ID) bool {
		p := j.known.find(id)
		return p != nil && p.client && !slices.Contains(keep, id)
	})
	if len(seeds) < len(j.attempt.seeds) {
		j.attempt.seeds, j.attempt.notJoinedRefusals = seeds, 0
		j.attempt.turn = max(slices.Index(seeds, current), 0) + 1
	}
}

// enoughSeeds is the number of seeds at which a joiner stops adding seeds from lookup results.
const enoughSeeds = 16

// suggestSeed adds a node that a lookup has returned to the seeds of a join in progress.
func (j *joiner) suggestSeed(id idspace.ID) {
	if j.isJoining() && !j.tables.Client && len(j.attempt.seeds) < enoughSeeds {
		j.addSeeds(&env.Seeds{IDs: []idspace.ID{id}, More: j.attempt.more})
	}
}

func (j *joiner) seed() idspace.ID {
	return j.attempt.seeds[(j.attempt.turn-1)%len(j.attempt.seeds)]
}

// isSeed reports whether id is the seed of the current join attempt and the surrogate has not
// replied yet. Until that reply, the seed must not be added to the tables.
func (j *joiner) isSeed(id idspace.ID) bool {
	return j.isJoining() && !j.tables.Client && j.attempt.surrogate.IsZero() && j.attempt.turn > 0 && id == j.seed()
}

func (j *joiner) onSeedProbed(v *env.Verdict) { j.attempt.seedAnswered = v.Alive }

// maxDoublings limits how many times attemptTimeout doubles.
const maxDoublings = 2

// attemptTimeout returns how long to wait for the reply to a join request. The timeout doubles
// whenever an attempt times out although its seed is alive, which suggests congestion. A join
// transfers kilobytes of records, so fast retries would prolong the congestion.
func (j *joiner) attemptTimeout() time.Duration {
	return JoinTimeout << min(j.attempt.slow, maxDoublings)
}
