package locate

import (
	"reflect"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestPlan(t *testing.T) {
	const ms = time.Millisecond
	at := func(rtt time.Duration) neighbor { return neighbor{id: idspace.ID{byte(rtt / ms)}, rtt: rtt} }
	var (
		first, two  = &env.LocateRequest{Goal: env.GoalFirst}, &env.LocateRequest{Goal: env.GoalList, Enough: 2}
		list, every = &env.LocateRequest{Call: 6}, &env.LocateRequest{Goal: env.GoalList}
		one         = []int{1}
	)
	for name, c := range map[string]struct {
		surroundings
		want plan
	}{
		"holder at the limit": {surroundings{request: first, holder: at(maxHolderRTT)}, plan{defers: true, holder: at(maxHolderRTT)}},
		"holder too far":      {surroundings{request: first, holder: at(maxHolderRTT + 1)}, plan{}},
		"nearer near node": {
			surroundings{request: first, holder: at(30 * ms), near: []neighbor{at(10 * ms), at(31 * ms)}},
			plan{defers: true, holder: at(30 * ms), near: []neighbor{at(10 * ms)}},
		},
		"no time":          {surroundings{request: first, holder: at(ms), hurried: true}, plan{}},
		"own empty list":   {surroundings{request: first, holder: at(ms), isHolder: true}, plan{}},
		"too few stored":   {surroundings{request: two, holder: at(ms), stored: 1}, plan{defers: true, holder: at(ms)}},
		"enough stored":    {surroundings{request: two, holder: at(ms), stored: 2}, plan{defers: true}},
		"all":              {surroundings{request: every, trusting: true, held: one, rootOf: one}, plan{}},
		"open list":        {surroundings{request: list, holder: at(ms), compact: true}, plan{}},
		"open, all linked": {surroundings{request: list, compact: true, reachesRoots: true}, plan{onlyRoots: true}},
		"open successor":   {surroundings{request: list, held: []int{0, 1, 2}}, plan{own: []int{0, 1}}},
		"open root":        {surroundings{request: list, held: one, rootOf: one}, plan{own: one}},
		"open first hop":   {surroundings{request: list, held: one, rootOf: one, unmediated: true}, plan{own: one, defers: true}},
		"trusted root":     {surroundings{request: list, trusting: true, held: one, rootOf: one}, plan{own: one, defers: true}},
		"root, wide area":  {surroundings{request: list, trusting: true, held: one, rootOf: one, wide: true}, plan{}},
		"close successor":  {surroundings{request: list, trusting: true, held: one, closeRoots: one}, plan{own: one, defers: true}},
		"close root":       {surroundings{request: list, trusting: true, closeRoots: one}, plan{defers: true, asksRoot: true, salt: 1}},
		"far successor":    {surroundings{request: list, trusting: true, held: one}, plan{}},
		"near successor":   {surroundings{request: list, trusting: true, held: one, compact: true}, plan{own: one, defers: true, onlyRoots: true}},
		"compact":          {surroundings{request: list, trusting: true, compact: true}, plan{defers: true, onlyRoots: true, asksRoot: true, salt: 2}},
	} {
		c.roots, c.settled = 4, true
		if got := c.plan(); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
		c.settled = false
		if got := c.plan(); !takesAny(c.request) && !reflect.DeepEqual(got, plan{}) {
			t.Errorf("%s, after a death: %+v, want the race", name, got)
		}
	}
}
