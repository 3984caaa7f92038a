package wire_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Release 0.10.0 advertises exactly these bits, and reads them all.
func TestFeaturesMatchRelease(t *testing.T) {
	const released = 511
	if wire.Required != released || wire.Features&released != released {
		t.Errorf("required %b, advertised %b", wire.Required, wire.Features)
	}
}
