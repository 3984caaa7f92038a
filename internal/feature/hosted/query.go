package hosted

import (
	"context"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// QueryTimeout bounds a query for the providers behind a server.
const QueryTimeout = 2 * time.Second

// Query sends request to the reserved application app of the server r, and decodes the reply with
// open. A reply that open refuses is an overlay.ErrInvalid.
func Query[M any](ctx context.Context, n *overlay.Node, r env.Replica, app string, request []byte, open func([]byte) (*M, error)) (*M, error) {
	ctx, cancel := context.WithTimeout(ctx, QueryTimeout)
	defer cancel()
	d, err := n.Send(ctx, "locate", &env.SendRequest{Key: r.Server, Exact: true, Repeat: true, App: app, Payload: request, Routers: r.Routers})
	if err != nil {
		return nil, err
	}
	m, err := open(d.Reply)
	if err != nil {
		return nil, &overlay.OpError{Op: "locate", ID: r.Server, Err: fmt.Errorf("%w: %w", overlay.ErrInvalid, err)}
	}
	return m, nil
}
