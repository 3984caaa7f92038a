package p2p

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// warningTTL is how long a warning is shown after the problem has last occurred.
const warningTTL = 5 * time.Minute

// warnings holds the conditions that show only in recurring events, for Status. The texts are
// constants, so the map stays small.
type warnings struct {
	mu   sync.Mutex
	last map[health.Condition]time.Time
}

func (w *warnings) add(c health.Condition) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.last == nil {
		w.last = map[health.Condition]time.Time{}
	}
	w.last[c] = time.Now()
}

func (w *warnings) current() []health.Condition {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.last, func(_ health.Condition, at time.Time) bool { return time.Since(at) > warningTTL })
	return slices.SortedFunc(maps.Keys(w.last), func(a, b health.Condition) int { return strings.Compare(a.Text, b.Text) })
}
