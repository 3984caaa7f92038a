package delegated

import (
	"net/http"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// Readiness is the response of /readyz.
type Readiness struct {
	Ready   bool     `json:"ready"`
	State   string   `json:"state"`   // as in tapestry.Status
	Reasons []string `json:"reasons"` // why the node is not ready; /readyz omits error details
}

// FullReadiness returns a handler like /readyz that also includes the error details from
// tapestry.Status. These contain local paths and seed addresses, so expose the handler only to the
// node's operators.
func FullReadiness(n *tapestry.Node) http.Handler { return &readiness{node: n, details: true} }

// readinessTTL is how long a Readiness is cached, so that frequent checks do not load the node.
const readinessTTL = 200 * time.Millisecond

// readiness is the handler that reports whether a node is an active, healthy member of its overlay.
type readiness struct {
	node    *tapestry.Node
	details bool // include the error details of Status.Troubles

	mu      sync.Mutex
	updated time.Time
	last    Readiness
	private bool
}

func (r *readiness) current() (_ Readiness, private bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.updated) >= readinessTTL {
		s := r.node.Status()
		r.private = s.Private
		reasons := health.Reasons(s.Conditions, r.details)
		r.updated, r.last = now, Readiness{Ready: len(reasons) == 0, State: s.State, Reasons: reasons}
	}
	return r.last, r.private
}

// isPrivate returns a recent Status.Private, which SetAllow and SetSecrets can change.
func (r *readiness) isPrivate() bool {
	_, private := r.current()
	return private
}

func (r *readiness) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	now, _ := r.current()
	noStore(w)
	if !now.Ready {
		w.Header().Set("Content-Type", typeJSON)
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	writeJSON(w, now)
}
