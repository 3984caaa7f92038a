package fanout

import (
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
)

// serving is a Node that serves all objects.
type serving struct{ Node }

func (serving) Serves(pointers.Key) bool { return true }

// The messages of a forgotten run never take the place of those that can still be delivered.
func TestUnseenPrefersDeliverableMessages(t *testing.T) {
	t.Parallel()
	s, err := Open(t.Context(), serving{}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	const last, first = 10, 5 * minJump // the last one handled of the old run; the new run's first
	var from stream
	s.orders[from] = &order{closed: between(0, first+1), unknown: between(last+1, first)}
	for _, c := range []struct {
		name          string
		offered, want spans
	}{
		{"the old run", between(last, last+3), between(last+1, last+3)},
		{"both runs", between(last, last+3).plus(between(first, first+2)), only(first + 1)},
		{"a digest that covers the jump", between(last, first+2), only(first + 1)},
		{"the same, without news", between(last, first+1), nil},
	} {
		if got := s.unseen(from, c.offered); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
