package p2p

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// warningTTL is how long a warning is shown after the problem has last occurred.
const warningTTL = 5 * time.Minute

// warnings holds the problems that show only in recurring events, for Status. The texts are
// constants, so the map stays small.
type warnings struct {
	mu   sync.Mutex
	last map[string]time.Time
}

func (w *warnings) add(text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.last == nil {
		w.last = map[string]time.Time{}
	}
	w.last[text] = time.Now()
}

func (w *warnings) current() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.last, func(_ string, at time.Time) bool { return time.Since(at) > warningTTL })
	return slices.Sorted(maps.Keys(w.last))
}
