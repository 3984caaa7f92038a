package replicas

import (
	"testing"
	"time"
)

// A trial that hits a cache brings ordinary calls back, until those miss. The pause must begin at
// the last of them, or a cold replica delays far more than one call in callsPerLateTrial.
func TestLateTrialPausesAfterAnyResult(t *testing.T) {
	const resultAt = 1000 // picks, long after the latest trial
	now := time.Now()
	var against Evidence
	against.tested = moment{now, resultAt}
	slow := estimate{State: new(State), service: spread{high: 100 * time.Millisecond}}
	chosen := estimate{State: &State{Latency: 50 * time.Millisecond}}
	for calls, want := range map[uint64]bool{0: false, callsPerLateTrial - 1: false, callsPerLateTrial: true} {
		budget := trials{picks: resultAt + calls}
		if got := budget.hasEarned(&against, &slow, &chosen, now, 0); got != want {
			t.Errorf("%d calls after the replica's latest result: trial is earned = %v, want %v", calls, got, want)
		}
	}
}

// Calls to other objects of the replica renew its evidence. They must not prevent rare trials too.
func TestRareTrialsCountFromTheLatestTrial(t *testing.T) {
	const trialAt = 1000 // picks
	now := time.Now()
	slow := estimate{State: &State{lateTrials: maxLateTrials}, service: spread{high: 100 * time.Millisecond}}
	chosen := estimate{State: &State{Latency: 50 * time.Millisecond}}
	for _, c := range []struct {
		sinceTrial, sinceResult uint64
		want                    bool
	}{
		{callsPerTrial - 1, callsPerTrial - 1, false},
		{callsPerTrial, callsPerLateTrial - 1, false},
		{callsPerTrial, callsPerLateTrial, true},
	} {
		budget := trials{picks: trialAt + c.sinceTrial, lateAt: trialAt}
		var against Evidence
		against.tested = moment{now, budget.picks - c.sinceResult}
		if got := budget.hasEarned(&against, &slow, &chosen, now, 0); got != c.want {
			t.Errorf("%d calls after a trial, and %d after a result: trial is earned = %v, want %v", c.sinceTrial, c.sinceResult, got, c.want)
		}
	}
}
