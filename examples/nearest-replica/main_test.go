package main

import (
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
)

func TestClientsReachTheNearestReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		if err := run(t.Context(), &out); err != nil {
			t.Fatal(err)
		}
		const want = `client in europe: sunny in europe
client in america: sunny in america
client in asia: sunny in asia
the replica in europe shuts down
client in europe: sunny in america
client in america: sunny in america
client in asia: sunny in asia
`
		if got := regexp.MustCompile(` \(.*\)`).ReplaceAllString(out.String(), ""); got != want {
			t.Errorf("output:\n%s", &out)
		}
	})
}
