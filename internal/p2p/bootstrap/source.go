package bootstrap

import (
	"context"
	"errors"

	"github.com/libp2p/go-libp2p/core/peer"
)

// ErrNoSeeds means that the node found no seed and must not create a new overlay.
var ErrNoSeeds = errors.New("no seeds to join through")

// ErrNotAdmitted means that this node and its seeds have no secret in common.
var ErrNotAdmitted = errors.New("not admitted")

// ErrNoResponse marks the error of a source that did not respond. Such a source may know seeds
// that no other source lists, so the node must not create a new overlay.
var ErrNoResponse = errors.New("no answer")

// A Source looks up seeds, which may lack a peer ID. It calls found, from any goroutine, as soon as
// seeds are known, and returns when there are no more. It may both report seeds and return an
// error.
type Source func(ctx context.Context, found func([]peer.AddrInfo)) error
