package nodetest

import (
	"bytes"
	"slices"
)

// Greatest is a validator that accepts any value, and prefers the greatest.
type Greatest struct{}

// Validate implements record.Validator.
func (Greatest) Validate(string, []byte) error { return nil }

// Select implements record.Validator.
func (Greatest) Select(_ string, values [][]byte) (int, error) {
	best := slices.MaxFunc(values, bytes.Compare)
	return slices.IndexFunc(values, func(v []byte) bool { return bytes.Equal(v, best) }), nil
}
