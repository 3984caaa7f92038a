package locate

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// The Locator's timers. TimerKey.N is the call number of the lookup, or, for timerRetry and
// timerStep, of the query.
const (
	timerDeadline uint8 = iota
	timerReplies        // the lookup has waited long enough for further replies
	timerProbe
	timerRetry
	timerStep
	timerDeferral
	timerPage
	timerSite
	timerLastRoots
	timerPostponed
	timerNearest // see watchNearest
	timerNearby  // see askNearby
	timerHeld    // see holdsBack
)

func setTimer(e env.Env, what uint8, call env.Call, at mono.Time) {
	e.SetTimer(env.TimerKey{Machine: env.Locate, What: what, N: uint64(call)}, max(at.Sub(e.Now()), 0))
}

func stopTimer(e env.Env, what uint8, call env.Call) {
	e.StopTimer(env.TimerKey{Machine: env.Locate, What: what, N: uint64(call)})
}
