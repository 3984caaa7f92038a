package messages_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/locate/messages"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestConfigErrorsNameTheField(t *testing.T) {
	envtest.ValidateNamesFields(t, messages.Config{Space: idspace.Hex, Self: idspace.ID{1}, Network: envtest.Network}, "Forward", "Sealer", "Stops", "Trusting")
}
