package recovery

import "testing"

func TestNext(t *testing.T) {
	deadSeed := census{seeds: 1, openSeeds: 1, notRejecting: 1}
	selfAndDeadSeed := census{listsSelf: true, seeds: 1, openSeeds: 1, notRejecting: 1}
	askedByClient := census{seeds: 1, openSeeds: 1, askers: 1}
	saved := census{formerNeighbors: 1, usable: 1, untested: 1}
	for name, c := range map[string]struct {
		situation
		want step
	}{
		"no seeds":                      {situation{unconfigured: true}, found},
		"no seeds, as a fixed client":   {situation{unconfigured: true, mode: AlwaysClient}, failNoSeeds},
		"an empty list":                 {situation{}, failNoSeeds},
		"a list that is not complete":   {situation{listsSelf: true, listing: true}, wait},
		"only itself":                   {situation{listsSelf: true}, found},
		"itself, but DNS is down":       {situation{listsSelf: true, unanswered: true}, failNoSeeds},
		"itself and a closed port":      {situation{listsSelf: true, seeds: 1}, found},
		"itself and a silent seed":      {situation{census: selfAndDeadSeed, waited: true}, wait},
		"a silent seed":                 {situation{census: deadSeed, waited: true}, wait},
		"a silent seed, resuming":       {situation{census: deadSeed, waited: true, founding: IfUnreached}, found},
		"a silent seed, resuming early": {situation{census: deadSeed, founding: IfUnreached}, wait},
		"saved neighbors":               {situation{census: saved, unconfigured: true}, join},
		"saved neighbors, too slow":     {situation{census: saved, unconfigured: true, waited: true}, found},
		"bootstrap, alone":              {situation{unconfigured: true, founding: IfAsked}, failNoSeeds},
		"bootstrap, asked":              {situation{askers: 1, askingMembers: 1, unconfigured: true, founding: IfAsked}, found},
		"bootstrap, connected":          {situation{usable: 1, responding: 1, unconfigured: true, founding: IfAsked, waited: true}, join},
		"asked by a client":             {situation{census: askedByClient, waited: true}, found},
		"asked by a client, early":      {situation{census: askedByClient}, wait},
		"asked by a client, DNS down":   {situation{census: askedByClient, waited: true, unanswered: true}, wait},
		"asked by a member":             {situation{seeds: 1, openSeeds: 1, usable: 1, askers: 1, askingMembers: 1, waited: true, stale: true}, restartJoin},
		"another secret":                {situation{seeds: 1, openSeeds: 1, rejecting: 1}, failNotAdmitted},
		"refused":                       {situation{seeds: 1, openSeeds: 1, usable: 1, exhausted: true}, failRefused},
		"refused, retrying":             {situation{seeds: 1, openSeeds: 1, usable: 1, exhausted: true, onFailure: KeepTrying}, join},
		"changing its role":             {situation{unconfigured: true, changing: true, waited: true}, wait},
		"no capacity for a client":      {situation{census: saved, changing: true, trialOver: true}, tryOtherRole},
		"no router takes it back":       {situation{census: saved, changing: true, returning: true, trialOver: true}, foundInterim},
		"a trial without a contact":     {situation{askers: 1, askingMembers: 1, changing: true, trialOver: true}, wait},
		"a former client":               {situation{unconfigured: true, wasClient: true}, foundInterim},
		"dead seeds, for long":          {situation{census: deadSeed, exhausted: true, waited: true}, failRefused},
		"stranded":                      {situation{census: deadSeed, stranded: true}, foundInterim},
		"stranded, as a fixed client":   {situation{census: deadSeed, stranded: true, mode: AlwaysClient}, wait},
	} {
		if got := c.next(); got != c.want {
			t.Errorf("%s: step %d, want %d", name, got, c.want)
		}
	}
}

func TestNextRole(t *testing.T) {
	for name, c := range map[string]struct {
		standing
		want Role
	}{
		"untested":              {standing{role: Member, hasNeighbors: true}, Member},
		"unreachable":           {standing{role: Member, reach: Unreachable, hasNeighbors: true}, Client},
		"unreachable and alone": {standing{role: Member, reach: Unreachable}, Member},
		"unreachable and fixed": {standing{role: Member, reach: Unreachable, hasNeighbors: true, mode: AlwaysMember}, Member},
		"just refused":          {standing{role: Member, reach: Unreachable, hasNeighbors: true, backingOff: true}, Member},
		"reachable":             {standing{role: Client, reach: Reachable, hasNeighbors: true}, Member},
		"stranded":              {standing{role: Client, stranded: true, backingOff: true}, Interim},
		"merging":               {standing{role: Interim, reach: Reachable, hasNeighbors: true}, Interim},
		"merged":                {standing{role: Interim, merged: true, hasNeighbors: true}, Client},
	} {
		if got := c.nextRole(); got != c.want {
			t.Errorf("%s: role %d, want %d", name, got, c.want)
		}
	}
}

func TestElectionWithoutNameServer(t *testing.T) {
	for _, proven := range []bool{false, true} {
		s := situation{formerNeighbors: 2, provenBefore: proven, unanswered: true}
		if s.holdsElection() != proven {
			t.Errorf("former neighbors have proven a secret: %v, but the election: %v", proven, !proven)
		}
	}
}
