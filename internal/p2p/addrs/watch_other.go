//go:build !linux

package addrs

import (
	"context"
	"errors"
)

// Watch returns an error, because address changes are reported only on Linux.
func Watch(context.Context, func()) error { return errors.ErrUnsupported }
