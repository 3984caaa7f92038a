//go:build !linux

package dialback

import (
	"errors"

	"github.com/multiformats/go-multiaddr"
)

// RouteMTU is implemented only for Linux.
func RouteMTU(multiaddr.Multiaddr) (bytes int, err error) { return 0, errors.ErrUnsupported }
