// Package setting fills in and checks configuration fields. A Setting is a field where zero means
// the default and any other value must be positive.
//
// Layer 0: imports no other package of the project.
package setting

import (
	"fmt"
	"time"
)

// Setting is one field of a configuration.
type Setting struct {
	name string
	fill func()
	read func() (value any, positive bool)
}

// Of returns the setting for a field: its name, where it is, and its default.
func Of[T int | time.Duration](name string, at *T, def T) Setting {
	return Setting{
		name: name,
		fill: func() {
			if *at == 0 {
				*at = def
			}
		},
		read: func() (any, bool) { return *at, *at > 0 },
	}
}

// Fill sets the fields that are zero to their defaults.
func Fill(all []Setting) {
	for _, s := range all {
		s.fill()
	}
}

// Check returns an error that names the first field of a package's configuration that is not
// positive.
func Check(pkg string, all []Setting) error {
	for _, s := range all {
		if value, positive := s.read(); !positive {
			return fmt.Errorf("%s: %s is %v, must be positive", pkg, s.name, value)
		}
	}
	return nil
}
