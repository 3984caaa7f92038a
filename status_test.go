package tapestry_test

import (
	"encoding/json"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

func TestStatusJSONRoundTrip(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := json.Marshal(nodetest.Settled(t, 2)[0].Status())
		if err != nil {
			t.Fatal(err)
		}
		var back tapestry.Status
		if err := json.Unmarshal(b, &back); err != nil || len(back.Neighbors) != 1 || !back.Ready {
			t.Errorf("%s: %+v, %v", b, back, err)
		}
	})
}
