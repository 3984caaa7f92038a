//go:build !linux

package folder

import (
	"errors"
	"os"
)

func mountID(*os.File) uint64 { return 0 }

func exchangeNames(*os.File, string, string) error { return errors.ErrUnsupported }
