package tunnel

import (
	"context"
	"net"
)

// SetDial replaces the network between f and its backends. Call it before exposing any.
func (f *Forwarder) SetDial(dial func(ctx context.Context, address string) (net.Conn, error)) {
	f.dial = dial
}

// HasSocketTable reports whether the system lists its listening sockets.
func HasSocketTable() bool {
	table, _ := readListeners()
	return table != nil
}
