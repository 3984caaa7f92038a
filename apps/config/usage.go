package config

import (
	"errors"
	"fmt"
)

type usageError struct{ error }

// Unwrap returns the underlying error.
func (e usageError) Unwrap() error { return e.error }

// Usage marks err as an error in the arguments or the configuration, for which the command exits
// with code 2. It does not change the message.
func Usage(err error) error { return usageError{err} }

// Usagef is like Usage, for an error that it formats as fmt.Errorf does.
func Usagef(format string, args ...any) error { return Usage(fmt.Errorf(format, args...)) }

// IsUsage reports whether err wraps an error returned by Usage.
func IsUsage(err error) bool { return errors.As(err, new(usageError)) }
