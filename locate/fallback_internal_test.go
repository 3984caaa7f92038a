package locate

import (
	"testing"
	"time"
)

// Distrust makes a message dial its server.
func TestFallbackDistrustsRoutesOnlyAfterTheyFailed(t *testing.T) {
	started, forged := &iterativeLookup{}, &iterativeLookup{routeFailed: true}
	for name, c := range map[string]struct {
		fallback               *iterativeLookup
		emptyHolder, emptyRoot bool
		age                    time.Duration
		want                   bool
	}{
		"no fallback":                  {nil, true, true, fallbackDelay, false},
		"forged pointer":               {started, false, false, 0, true},
		"empty holder":                 {started, true, false, fallbackDelay - 1, false},
		"empty holder, silent roots":   {started, true, false, fallbackDelay, true},
		"empty holder, empty root":     {started, true, true, 0, true},
		"empty holder, forged witness": {forged, true, false, 0, true},
	} {
		a := &lookup{fallback: c.fallback}
		a.roots = make([]rootState, 4)
		a.likelyAbsent, a.emptyHolder = true, c.emptyHolder
		if c.emptyRoot {
			a.roots[0].reply = noPointer
		}
		if got := a.distrustsRoutes(a.started.Add(c.age)); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
