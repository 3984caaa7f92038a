package wire_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Release 0.11.0 requires and advertises exactly these bits.
func TestFeaturesMatchRelease(t *testing.T) {
	const required, advertised = 511, 1023
	if wire.Required != required || wire.Features&advertised != advertised {
		t.Errorf("required %b, advertised %b", wire.Required, wire.Features)
	}
}
