package membership_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/heartbeat/membership"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
)

func TestConfigErrorsNameTheField(t *testing.T) {
	envtest.ValidateNamesFields(t, membership.Config{}.WithDefaults(), "Recovery", "NoSampledPeers", "NoProximity")
}
