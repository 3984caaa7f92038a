package p2p

import "github.com/tapestry-dolr/tapestry/protocol/env"

// task is work for the loop that comes from a local goroutine rather than from a peer.
type task interface{ run(l *loop) }

// post queues a local message for the state machine. It blocks while the mailbox is full.
func (n *Node) post(l env.Local) { n.mailbox.Put(localTask{l}) }

// localTask passes a local message to the state machine.
type localTask struct{ env.Local }

func (t localTask) run(l *loop) {
	var call env.Call
	var app string
	switch m := t.Local.(type) {
	case *env.PublishRequest:
		call, app = m.Call, m.App
	case *env.PublishRunRequest:
		call, app = m.Call, m.List.App
	case *env.PublishBatchRequest:
		call, app = m.Call, m.App
	}
	if call != 0 && l.cfg.MayPublish != nil && !l.cfg.MayPublish(app) {
		l.Deliver(&env.Outcome{Call: call, Status: env.Draining})
		return
	}
	l.local(t.Local)
}

// inspectTask runs a function with access to the loop's state.
type inspectTask struct {
	inspect func(*loop)
	done    chan struct{}
}

func (t inspectTask) run(l *loop) {
	defer close(t.done)
	l.now = l.clock.now() // The last step may be long ago, as before a pause of the process.
	t.inspect(l)
}

// reportTask notifies observers of a fault that a reader has detected.
type reportTask struct{ dropped *env.Dropped }

func (t reportTask) run(l *loop) { l.observe(t.dropped) }
