package overlay

import "testing"

func TestLifecycleFollowsTheCalls(t *testing.T) {
	l := newLifecycle()
	begin := func() { l.beginJoin() }
	for i, step := range []struct {
		call func()
		want State
	}{
		{func() {}, StateNew},
		{begin, StateJoining},
		{begin, StateJoining},
		{l.endJoin, StateJoining},
		{l.endJoin, StateNew}, // Both joins have failed.
		{begin, StateJoining},
		{func() { l.update(func(f *stateFacts) { f.joined = true }) }, StateActive},
		{l.endJoin, StateActive},
		{l.BeginDrain, StateDraining},
		{l.SetLeft, StateLeft},
		{l.SetClosed, StateClosed},
		{begin, StateClosed},
	} {
		if step.call(); l.State() != step.want {
			t.Fatalf("step %d: state %d, want %d", i, l.State(), step.want)
		}
	}
}
