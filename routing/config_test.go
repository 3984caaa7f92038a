package routing_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/routing"
)

func TestConfigErrorsNameTheField(t *testing.T) {
	envtest.ValidateNamesFields(t, routing.Config{}.WithDefaults(), "Alone", "Lossy")
}
