package locate

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// maxIterative limits the number of concurrent iterative lookups, because each of them opens
// connections. At the limit, audits are skipped, and object lookups rely on the roots' replies
// alone.
const maxIterative = 64

// iterations holds what all iterative lookups share (iterative.go). It also owns the two kinds that
// no object lookup has started, its tasks: audits (audit.go) and neighbor searches (settle.go).
type iterations struct {
	*resources

	running int                         // number of running iterative lookups
	queries map[env.Call]iterativeQuery // their queries in flight
	tasks   map[env.Call]func(env.Env)  // what each running task does at its deadline
}

// mayStart reports whether an optional iterative lookup may start now.
func (its *iterations) mayStart() bool { return !its.cfg.Trusting && its.running < maxIterative }

// start returns an iterative lookup without keys.
func (its *iterations) start(cfg iterativeConfig) *iterativeLookup {
	its.running++
	return &iterativeLookup{iterativeConfig: cfg, owner: its, unresponsive: make(map[idspace.ID]bool), referred: make(map[idspace.ID]*wire.SignedRecord)}
}

// startTask registers an audit or a neighbor search, and returns a request with a new call number
// and the default deadline. onDeadline is called at that deadline, unless endTask is called first.
func (its *iterations) startTask(e env.Env, onDeadline func(env.Env)) *env.LocateRequest {
	request := &env.LocateRequest{Call: newCall(e), Deadline: e.Now().Add(giveUpTime)}
	its.tasks[request.Call] = onDeadline
	setTimer(e, timerDeadline, request.Call, request.Deadline)
	return request
}

// endTask unregisters a task and stops its deadline timer.
func (its *iterations) endTask(e env.Env, call env.Call) {
	delete(its.tasks, call)
	stopTimer(e, timerDeadline, call)
}
