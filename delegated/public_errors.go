package delegated

import (
	"errors"
	"io/fs"
	"net"

	"github.com/libp2p/go-libp2p/p2p/net/swarm"

	"github.com/tapestry-dolr/tapestry"
)

// These errors are sent to clients in place of errors that would reveal local paths or addresses.
var (
	errStore    = errors.New("the node cannot read or write its datastore; its status has the details")
	errInternal = errors.New("internal error; the node's log may have the details")
)

// publicError returns a version of err that is safe to show to any client. Datastore, file and
// connection errors are replaced by generic ones. Other errors mention only objects and nodes, and
// are returned unchanged.
func publicError(err error) error {
	switch {
	case errors.Is(err, tapestry.ErrDatastore):
		return errStore
	case errors.As(err, new(*fs.PathError)), errors.As(err, new(*net.OpError)), errors.As(err, new(*swarm.DialError)):
		return errInternal
	}
	return err
}
