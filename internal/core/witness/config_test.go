package witness_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/witness"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
)

func TestConfigErrorsNameTheField(t *testing.T) {
	envtest.ValidateNamesFields(t, witness.Config{}.WithDefaults())
}
