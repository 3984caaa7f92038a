package main

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Without a join timeout the daemon reports READY after a minute, so that a host without a network
// boots. With a join timeout, systemd must wait that long before it kills the daemon.
func TestSystemdStartupTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent []string
		notify := func(state string) { sent = append(sent, state) }
		defer extendStartup(0, notify)()
		time.Sleep(time.Hour)
		synctest.Wait()
		if want := []string{"EXTEND_TIMEOUT_USEC=90000000", "READY=1"}; !slices.Equal(sent, want) {
			t.Errorf("without a join timeout: sent %q, want %q", sent, want)
		}
		sent = nil
		defer extendStartup(10*time.Minute, notify)()
		time.Sleep(time.Hour)
		synctest.Wait()
		if want := []string{"EXTEND_TIMEOUT_USEC=630000000"}; !slices.Equal(sent, want) {
			t.Errorf("with a join timeout: sent %q, want %q", sent, want)
		}
	})
}

func TestSystemdStatusIsOneLine(t *testing.T) {
	if got := statusText("a\nREADY=1"); got != "STATUS=a; READY=1" {
		t.Errorf("%q", got)
	}
}

func TestAdviceRepeatsStateFlag(t *testing.T) {
	c := &cli{stateFlag: " --state a"}
	for advice, want := range map[string]string{
		"correct it, and run tapestry reload":           "correct it, and run tapestry reload --state a",
		"tapestry share DIR     # keeps its GUID":       "tapestry share --state a DIR     # keeps its GUID",
		"tapestry status on the hosts that expose it":   "tapestry status on the hosts that expose it",
		"tapestry invite     # at the signer, not here": "tapestry invite     # at the signer, not here",
	} {
		if got := c.withState(advice); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
