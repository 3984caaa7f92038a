package mailbox

import "testing"

func TestMailboxFullTaskQueue(t *testing.T) {
	closed := make(chan struct{})
	m := New[int](1, closed)
	for i := range maxTasks {
		if !m.Put(i) {
			t.Fatalf("task %d was rejected", i)
		}
	}
	if m.TryPut(-1) || m.PutContext(canceled, -1) {
		t.Error("a full queue accepted a task")
	}
	if !m.Frames.Put(canceled, beaconOf(NewFlow(1, 1), 0, 1), 0) {
		t.Error("a full task queue blocks frames")
	}
	close(closed)
	if m.Put(-1) {
		t.Error("a full, closed mailbox accepted a task")
	}
	if first := <-m.Tasks(); first != 0 {
		t.Errorf("first task = %d, want 0", first)
	}
}
