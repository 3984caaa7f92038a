package mailbox

import (
	"cmp"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// referenceTimers is a naive implementation against which Timers is compared.
type referenceTimers []timer

func (s referenceTimers) due(now mono.Time) (keys []env.TimerKey) {
	s = slices.Clone(s)
	slices.SortStableFunc(s, func(a, b timer) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.seq, b.seq)) })
	for _, t := range s {
		if !now.Before(t.at) {
			keys = append(keys, t.key)
		}
	}
	return keys
}

func TestTimersMatchReference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		fast, slow := NewTimers(), referenceTimers{}
		forget := func(k env.TimerKey) {
			slow = slices.DeleteFunc(slow, func(x timer) bool { return x.key == k })
		}
		now := mono.Time(1)
		for i := range rapid.IntRange(1, 60).Draw(t, "steps") {
			k := env.TimerKey{N: rapid.Uint64Range(0, 9).Draw(t, "key")}
			switch rapid.IntRange(0, 3).Draw(t, "what") {
			case 0:
				fast.Stop(k)
				forget(k)
			case 1:
				now += mono.Time(rapid.IntRange(0, 20).Draw(t, "passed"))
				var got []env.TimerKey
				for k, ok := fast.PopDue(now, fast.lastSeq); ok; k, ok = fast.PopDue(now, fast.lastSeq) {
					got = append(got, k)
				}
				want := slow.due(now)
				if !slices.Equal(got, want) {
					t.Fatalf("due %v, want %v", got, want)
				}
				for _, k := range want {
					forget(k)
				}
			default:
				at := now + mono.Time(rapid.IntRange(0, 20).Draw(t, "in"))
				fast.Set(k, at)
				forget(k)
				slow = append(slow, timer{key: k, at: at, seq: uint64(i)})
			}
			if len(slow) != len(fast.queue) || len(slow) != len(fast.byKey) {
				t.Fatalf("%d timers, want %d", len(fast.queue), len(slow))
			}
		}
	})
}
