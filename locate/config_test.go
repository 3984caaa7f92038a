package locate_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/locate"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestConfigErrorsNameTheField(t *testing.T) {
	envtest.ValidateNamesFields(t, locate.Config{
		Space: idspace.Hex, Self: idspace.ID{1}, Network: envtest.Network,
	}, "Trusting")
}
