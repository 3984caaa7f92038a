package mirror

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
)

// Claims elects, as the root of a file's GUID, the one machine that downloads the file from its
// origin. A node without a mirror needs it too, if other nodes have one:
//
//	node.Handle(mirror.App, new(mirror.Claims))
type Claims struct{ claims cache.Claims }

// Deliver responds to a claim with the machine that holds it, and queues the others.
func (c *Claims) Deliver(ctx context.Context, in tapestry.Message) ([]byte, error) {
	return c.claims.Deliver(ctx, in)
}
