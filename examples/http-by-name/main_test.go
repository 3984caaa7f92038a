package main

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestClientReachesTheNearestReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		if err := run(t.Context(), &out); err != nil {
			t.Fatal(err)
		}
		const want = "hello from europe\nthe replica in europe shuts down\nhello from asia\n"
		if out.String() != want {
			t.Errorf("output:\n%s", &out)
		}
	})
}
