//go:build !linux

package tunnel

import "errors"

func readListeners() (listenerTable, error) { return nil, errors.ErrUnsupported }
