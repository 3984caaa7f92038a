package p2p

import (
	"github.com/tapestry-dolr/tapestry/internal/env"
)

// maxTasks is how many tasks may wait for the loop. A goroutine that brings one more has to
// wait.
const maxTasks = 1024

// mailbox is the only way to the loop. Frames and tasks have queues of their own, so that
// neither keeps the other out.
type mailbox struct {
	frames *inbox
	tasks  chan task
	closed <-chan struct{}
}

// task is anything else that runs on the loop.
type task interface{ run(l *loop) }

func newMailbox(frames int, over <-chan struct{}) *mailbox {
	return &mailbox{frames: newInbox(frames), tasks: make(chan task, maxTasks), closed: over}
}

// put adds a task, and waits for room. It returns false if the node closes first.
func (m *mailbox) put(t task) bool {
	select {
	case m.tasks <- t:
		return true
	case <-m.closed:
		return false
	}
}

// offer adds a task if there is room, and does not wait.
func (m *mailbox) offer(t task) bool {
	select {
	case m.tasks <- t:
		return true
	default:
		return false
	}
}

// post sends a local message to the machine. It waits for room.
func (m *mailbox) post(l env.Local) bool { return m.put(localTask{l}) }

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
