package mirror_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
)

const cheapIterations = 2

var realIterations = gate.KDFIterations

// TestMain makes passwords cheap to hash, which would take a fifth of the time of these tests.
func TestMain(m *testing.M) {
	gate.KDFIterations = cheapIterations
	m.Run()
}

// useRealPrincipals is for a test that depends on alicePrincipal. It must not be parallel.
func useRealPrincipals(t *testing.T) {
	gate.KDFIterations = realIterations
	t.Cleanup(func() { gate.KDFIterations = cheapIterations })
}
