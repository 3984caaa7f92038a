package config

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestUsage(t *testing.T) {
	err := fmt.Errorf("wrapped: %w", Usage(io.EOF))
	if !IsUsage(err) || !errors.Is(err, io.EOF) || err.Error() != "wrapped: EOF" {
		t.Errorf("got %q with IsUsage = %v, want a usage error that wraps io.EOF", err, IsUsage(err))
	}
	if IsUsage(io.EOF) || IsUsage(nil) {
		t.Error("IsUsage accepts an unmarked error")
	}
}
