package p2p

import "github.com/tapestry-dolr/tapestry/internal/env"

// task is work for the loop that comes from a local goroutine rather than from a peer.
type task interface{ run(l *loop) }

// post queues a local message for the state machine. It blocks while the mailbox is full.
func (n *Node) post(l env.Local) { n.mailbox.Put(localTask{l}) }

// localTask passes a local message to the state machine.
type localTask struct{ env.Local }

func (t localTask) run(l *loop) { l.local(t.Local) }

// inspectTask runs a function with access to the loop's state.
type inspectTask struct {
	inspect func(*loop)
	done    chan struct{}
}

func (t inspectTask) run(l *loop) {
	defer close(t.done)
	t.inspect(l)
}

// reportTask notifies observers of a fault that a reader has detected.
type reportTask struct{ dropped *env.Dropped }

func (t reportTask) run(l *loop) { l.observe(t.dropped) }
