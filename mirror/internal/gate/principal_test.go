package gate

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/provenance"
)

// Principals are persisted, and shared with other mirrors.
func TestPrincipalOfPasswordIsStable(t *testing.T) {
	g := &Gate{principals: lru.MustNew[principalKey, provenance.Principal](1), deriving: make(chan struct{}, 1)}
	const want = "04ce37bfe50a40000f6d3cba4ecfedd80cae916dfd7cfbc137ac8529a666b4bb"
	if got := g.principal(Access{Host: "registry.example"}, origin.Password("a", "b")); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
