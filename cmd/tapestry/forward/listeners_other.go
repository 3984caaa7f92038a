//go:build !linux

package forward

import "errors"

func readListeners() (listenerTable, error) { return nil, errors.ErrUnsupported }
