package holecheck_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/core/holecheck"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
)

func TestConfigErrorsNameTheField(t *testing.T) {
	envtest.ValidateNamesFields(t, holecheck.Config{}.WithDefaults())
}
