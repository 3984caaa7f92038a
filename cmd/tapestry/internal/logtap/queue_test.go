package logtap

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A pausedReader keeps the first word of each write, and blocks until a given time.
type pausedReader struct {
	mu    sync.Mutex
	until time.Time
	words []string
}

func (r *pausedReader) pause(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.until = time.Now().Add(d)
}

func (r *pausedReader) Write(p []byte) (int, error) {
	r.mu.Lock()
	wait := time.Until(r.until)
	r.mu.Unlock()
	<-time.After(wait) // bubble: the calling test's
	r.words = append(r.words, strings.Fields(string(p[:min(len(p), 20)]))[0])
	return len(p), nil
}

func newPausedQueue() (q *Queue, r *pausedReader) {
	r = new(pausedReader)
	q = newQueue("out", r, func(lines int) { fmt.Fprintf(q, "lost=%d\n", lines) })
	return q, r
}

// Whatever the reader does, writes do not block, and each line arrives in order or is counted.
func TestQueueRandomStalls(t *testing.T) {
	padding := strings.Repeat(" ", maxBacklog/8)
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			q, r := newPausedQueue()
			const lines = 150
			stalls := seed > 0
			for i := range lines {
				if stalls && rng.IntN(30) == 0 {
					r.pause(time.Duration(rng.Int64N(int64(time.Minute))))
				}
				began := time.Now()
				fmt.Fprintln(q, i, padding[:rng.IntN(len(padding))])
				if took := time.Since(began); took > writeTimeout {
					t.Fatalf("seed %d: a write took %v", seed, took)
				}
				if stalls {
					time.Sleep(time.Second)
				}
			}
			q.Flush(t.Context())
			next := 0
			for _, word := range r.words {
				n := 1
				_, notGap := fmt.Sscanf(word, "lost=%d", &n)
				if (notGap != nil || !stalls) && word != fmt.Sprint(next) {
					t.Fatalf("seed %d: got %s, want line %d", seed, word, next)
				}
				next += n
			}
			if next != lines || q.Conditions() != nil {
				t.Errorf("seed %d: %d of %d lines are accounted for; conditions: %v", seed, next, lines, q.Conditions())
			}
		})
	}
}

func TestQueueFinalMessageAfterOverflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, r := newPausedQueue()
		r.pause(time.Minute)
		for _, line := range []string{"first", strings.Repeat("x", maxBacklog-2), "fits", "dropped"} {
			fmt.Fprintln(q, line)
		}
		if c := q.Conditions(); len(c) != 1 || !strings.Contains(c[0].Text, ": 1 lines dropped") {
			t.Errorf("conditions: %v", c)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		q.Flush(ctx)
		fmt.Fprintln(q, "final")
		q.Flush(t.Context())
		if got := strings.Join(r.words, " "); got != "first lost=3 final" {
			t.Errorf("the reader got %q", got)
		}
	})
}
