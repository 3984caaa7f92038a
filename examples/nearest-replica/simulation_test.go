package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
)

// firstCall matches the time of the first call of a series, which depends on random timers.
var firstCall = regexp.MustCompile(`\.\n +\d+ ms`)

func TestSimulationMatchesREADME(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		if err := simulate(t.Context(), &out); err != nil {
			t.Fatal(err)
		}
		block := "```text\n" + out.String() + "```"
		if !strings.Contains(firstCall.ReplaceAllString(string(readme), ""), firstCall.ReplaceAllString(block, "")) {
			t.Errorf("README.md does not show this output:\n%s", &out)
		}
	})
}
