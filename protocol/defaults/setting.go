// Package defaults applies defaults to numeric configuration fields and validates them. For each
// such field, zero selects the default and any other value must be positive.
package defaults

import (
	"fmt"
	"time"
)

// Setting describes one configuration field.
type Setting struct {
	name string
	fill func()
	read func() (value any, positive bool)
}

// Of returns the Setting with the given name for *field, whose default is def.
func Of[T int | time.Duration](name string, field *T, def T) Setting {
	return Setting{
		name: name,
		fill: func() {
			if *field == 0 {
				*field = def
			}
		},
		read: func() (any, bool) { return *field, *field > 0 },
	}
}

// Fill sets each field that is zero to its default.
func Fill(all []Setting) {
	for _, s := range all {
		s.fill()
	}
}

// Check returns an error for the first field that is not positive. The message starts with the
// package name pkg.
func Check(pkg string, all []Setting) error {
	for _, s := range all {
		if value, positive := s.read(); !positive {
			return fmt.Errorf("%s: %s is %v, must be positive", pkg, s.name, value)
		}
	}
	return nil
}
