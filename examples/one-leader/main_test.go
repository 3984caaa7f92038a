package main

import (
	"strings"
	"testing"
)

func TestLeaderFailover(t *testing.T) {
	var out strings.Builder
	if err := run(t.Context(), &out); err != nil {
		t.Fatalf("%v after\n%s", err, &out)
	}
	before, after, ok := strings.Cut(out.String(), " is killed\n")
	gone := before[strings.LastIndexByte(before, '\n')+1:]
	if !ok || strings.Count(before, "by "+gone) != 3 || strings.Count(after, "step") != 3 || strings.Contains(after, gone) {
		t.Errorf("got\n%s", &out)
	}
}
