package gate

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// Released versions store and announce records under these keys.
func TestDecisionKeysAreStable(t *testing.T) {
	s := subject{"scope", "principal"}
	for method, got := range map[string]responses.Name{
		"REFUSAL": s.refusal(), "ADMISSION": s.admission(), "CONSENT": s.consent(), "USE": s.served(),
	} {
		if want := (responses.Key{Method: method, URL: "scope"}).For("principal"); got != want {
			t.Errorf("%s: got %v, want %v", method, got, want)
		}
	}
}
