package tapestry_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

func TestExplanationString(t *testing.T) {
	t.Parallel()
	hop := tapestry.Hop{Node: tapestry.ID{0xab}, Rule: "slot", Level: 1, Digit: 10, Pointers: 2, RTT: 5432 * time.Microsecond}
	x := tapestry.Explanation{
		GUID: tapestry.GUID{0xcd}, App: "app", Answer: "found",
		Replicas: []tapestry.Replica{{ID: tapestry.ID{0xef}, RTT: 1234567}},
		Paths:    []tapestry.Path{{Hops: []tapestry.Hop{hop}}},
		Laid:     []tapestry.Path{{}},
	}
	const want = `cd00000000000000000000000000000000000000 is found
  server ef00000000000000000000000000000000000000  1.235ms

asked root 1
NODE                                      RULE  SLOT  POINTERS  LINK   HELD
ab00000000000000000000000000000000000000  slot  1 a   2         5.4ms  0s

laid to root 1
NODE  RULE  SLOT  POINTERS  LINK  HELD
`
	if got := x.String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	x.Paths[0].Hops[0].Held = math.MaxInt64 // a malicious node can report any duration
	if got := x.String(); !strings.Contains(got, "2555555h") {
		t.Errorf("a very long time: %s", got)
	}
}
