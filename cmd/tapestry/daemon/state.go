package daemon

import (
	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// ErrLocked means that another daemon or program is using the state directory.
var ErrLocked = state.ErrLocked

// ErrNoKey means that the state directory has no key because no daemon has run there yet.
var ErrNoKey = state.ErrNoKey

// ReadKey reads the node's private key from the state directory dir.
func ReadKey(dir string) (crypto.PrivKey, error) { return state.ReadKey(dir) }

// CreateKey is like ReadKey, but creates the state directory and the key if they are missing.
func CreateKey(dir string) (crypto.PrivKey, error) {
	if dir == "" {
		return nil, config.ErrNoState
	}
	return state.CreateKey(dir)
}
