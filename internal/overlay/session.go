package overlay

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
)

// CodeNoHandler is the code with which a node refuses a session stream.
const CodeNoHandler = p2p.BodyNoHandler

// DescribeSession returns the properties of a session stream.
func DescribeSession(s network.Stream) p2p.SessionInfo { return p2p.DescribeSession(s) }

// EndsSession reports whether the error of a session stream rules out further ones.
func EndsSession(err error) bool { return p2p.EndsSession(err) }

// WithConn returns a context in which streams to the peer of c use c, while that is open.
func WithConn(ctx context.Context, c network.Conn) context.Context { return p2p.WithConn(ctx, c) }
