package main

import (
	"testing"
	"time"
)

func at(seconds int) time.Time { return time.Unix(int64(seconds), 0) }

// listCall returns a call that has appended word, or has read if word is empty.
func listCall(from, to int, word, result string, class errorClass) call {
	c := call{Op: "read", Arg: word, span: span{at(from), at(to)}, result: response{Value: result, Class: class}}
	if word != "" {
		c.Op = "append"
	}
	return c
}

func TestCheckListFindsViolations(t *testing.T) {
	a := listCall(1, 2, "a ", "a ", success)
	for name, test := range map[string]struct {
		calls []call
		legal bool
	}{
		"sequence":               {[]call{a, listCall(3, 4, "b ", "a b ", success)}, true},
		"concurrent stale read":  {[]call{a, listCall(1, 4, "", "", success)}, true},
		"late unknown append":    {[]call{a, listCall(0, 1, "b ", "", unknown), listCall(5, 6, "", "a b ", success)}, true},
		"stale read":             {[]call{a, listCall(3, 4, "", "", success)}, false},
		"lost append":            {[]call{a, listCall(3, 4, "b ", "b ", success)}, false},
		"applied twice":          {[]call{a, listCall(3, 4, "", "a a ", success)}, false},
		"applied after an error": {[]call{listCall(1, 2, "a ", "", rejected), listCall(3, 4, "", "a ", success)}, false},
		"read of the future":     {[]call{listCall(0, 0, "", "a ", success), a}, false},
	} {
		if err := checkList(test.calls); (err == nil) != test.legal {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCheckLeadersFindsViolations(t *testing.T) {
	led := func(node int, fence int64, from, to int) event {
		return event{node: node, Number: fence, From: at(from), To: at(to)}
	}
	for name, test := range map[string]struct {
		events []event
		legal  bool
	}{
		"succession":   {[]event{led(0, 1, 1, 2), led(0, 1, 1, 3), led(1, 2, 4, 5)}, true},
		"overlap":      {[]event{led(0, 1, 1, 5), led(1, 2, 4, 6)}, false},
		"shared token": {[]event{led(0, 1, 1, 2), led(1, 1, 3, 4), led(1, 2, 5, 6)}, false},
		"no election":  {nil, false},
	} {
		if err := checkLeaders(test.events); (err == nil) != test.legal {
			t.Errorf("%s: %v", name, err)
		}
	}
}
