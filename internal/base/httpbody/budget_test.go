package httpbody

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// In random histories, a body is read if and only if it is small or fits in the rest of the budget.
func TestBudgetAgainstModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxBody = 4 * Small
		budget, free := NewBudget(2, maxBody, time.Second), 2*maxBody
		random, data := rand.New(rand.NewPCG(1, 2)), make([]byte, maxBody)
		var open []func()
		for step := range 1000 {
			for len(open) > random.IntN(12) {
				open[0]()
				open = open[1:]
			}
			size := []int{0, 1, Small, Small + 1, 2 * Small, maxBody}[random.IntN(6)]
			r, share := httptest.NewRequest(http.MethodPut, "/", bytes.NewReader(data[:size])), size
			if random.IntN(4) == 0 {
				r.ContentLength, share = -1, maxBody
			}
			var want error
			if size <= Small {
				share = 0
			} else if share > free {
				share, want = 0, ErrBusy
			}
			body, release := budget.Open(httptest.NewRecorder(), r)
			if _, err := io.Copy(io.Discard, body); !errors.Is(err, want) {
				t.Fatalf("step %d: %d bytes with %d free: %v, want %v", step, size, free, err, want)
			}
			share = min(share, size)
			free -= share
			open = append(open, func() {
				release()
				free += share
			})
		}
	})
}
