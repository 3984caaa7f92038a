package main

import (
	"strings"
	"testing"
)

func TestHintKeepsFilesPrivate(t *testing.T) {
	hint := new(cli).hint(inaccessibleError{})
	if !strings.Contains(hint, "give the daemon access") || strings.Contains(hint, "world-readable") {
		t.Errorf("the hint is %q", hint)
	}
}
