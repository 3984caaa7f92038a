package mirror_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
)

// TestMain makes passwords cheap to hash, which would take a fifth of the time of these tests.
func TestMain(m *testing.M) {
	gate.KDFIterations = 2
	m.Run()
}
