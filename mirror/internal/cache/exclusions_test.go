package cache

import "testing"

func TestExclusionsReadmitSlowPeersAfterProgress(t *testing.T) {
	var e exclusions
	e.add("failed")
	for _, step := range []struct {
		progress   int64
		readmitted bool
	}{{0, true}, {0, false}, {1, true}} {
		e.addSlow("slow")
		if e.readmitSlow(step.progress) != step.readmitted || e.has("slow") == step.readmitted || !e.has("failed") {
			t.Fatalf("%+v: excluded are %v", step, e.list())
		}
	}
	if e.readmitSlow(2) {
		t.Error("readmission without a slow peer")
	}
	e.readmitAll()
	if e.has("failed") {
		t.Error("a peer is still excluded")
	}
}
