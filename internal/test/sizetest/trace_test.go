package sizetest

import (
	"strings"
	"testing"
)

func TestTraceCommandSelectsTestAndSeed(t *testing.T) {
	t.Setenv(SearchVariable, "7")
	command := traceCommand("TestJoin/a_peer's_(1)/seed=7")
	for _, want := range []string{`TAPESTRY_TRACE=- `, ` TAPESTRY_FIRST_SEED="7" `, ` -run '^TestJoin$/^a_peer\x27s_\(1\)$/^seed=7$' `} {
		if !strings.Contains(command, want) {
			t.Errorf("%s lacks %s", command, want)
		}
	}
}
