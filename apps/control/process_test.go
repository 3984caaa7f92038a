package control

import "testing"

func TestProcessIsVisibleOnlyInItsNamespace(t *testing.T) {
	for p, want := range map[ProcessID]bool{CurrentProcess(): true, {}: false, {PID: 1, Namespace: "pid:[1]"}: false} {
		if p.Visible() != want {
			t.Errorf("%+v: want %v", p, want)
		}
	}
}
