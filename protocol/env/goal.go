package env

// A Goal says which servers a lookup has to find.
type Goal uint8

const (
	// GoalMeasured collects several replies, and measures the RTTs of the best few servers.
	GoalMeasured Goal = iota
	// GoalNearest is GoalMeasured, but dials only the servers that can be the nearest.
	GoalNearest
	// GoalFirst takes the servers of the first reply.
	GoalFirst

	// The other goals are lists. They deliver each server as soon as it is found, unmeasured.

	// GoalList waits for one reply from the path to each root.
	GoalList
	// GoalHedgedList is GoalList, but one root's complete list may suffice.
	GoalHedgedList
	// GoalRootList asks the roots themselves, and ends when enough have replied.
	GoalRootList
	// GoalPoll asks one root once, and is cheap if that lists the servers in LocateRequest.Known.
	// It never reports an object as absent.
	GoalPoll
	// GoalEvery pages through everything that the roots store.
	GoalEvery
	// GoalHedgedEvery is GoalEvery, but one root's complete list may suffice.
	GoalHedgedEvery
)

// IsMeasured reports whether g probes servers.
func (g Goal) IsMeasured() bool { return g == GoalMeasured || g == GoalNearest }

// IsList reports whether g is one of the lists.
func (g Goal) IsList() bool { return g >= GoalList }

// IsPaged reports whether g needs more servers than one reply can have.
func (g Goal) IsPaged() bool { return g == GoalEvery || g == GoalHedgedEvery }

// IsHedged reports whether g is a list for which one root may suffice.
func (g Goal) IsHedged() bool { return g == GoalHedgedList || g == GoalHedgedEvery }
