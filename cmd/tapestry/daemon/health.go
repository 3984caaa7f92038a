package daemon

import (
	"context"

	"github.com/tapestry-dolr/tapestry/internal/health"
)

// watchHealth registers the parts that are open by now, and logs their conditions until ctx is done.
func (d *Daemon) watchHealth(ctx context.Context) error {
	d.health.Register("node", func() []health.Condition { return d.node.Status().Conditions })
	go d.health.Run(ctx)
	return nil
}
