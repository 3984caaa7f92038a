package p2p

import "github.com/tapestry-dolr/tapestry/internal/env"

// task is anything else that runs on the loop.
type task interface{ run(l *loop) }

// post queues a local message for the state machine. It blocks while the mailbox is full.
func (n *Node) post(l env.Local) { n.mailbox.Put(localTask{l}) }

// localTask gives a local message to the machine.
type localTask struct{ env.Local }

func (t localTask) run(l *loop) { l.local(t.Local) }

// inspectTask runs a function that looks at the loop's state.
type inspectTask struct {
	inspect func(*loop)
	done    chan struct{}
}

func (t inspectTask) run(l *loop) {
	defer close(t.done)
	t.inspect(l)
}

// reportTask tells observers what a reader found wrong.
type reportTask struct{ dropped *env.Dropped }

func (t reportTask) run(l *loop) { l.observe(t.dropped) }
