package daemon

import (
	"context"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

// livenessTimeout is how long a server has to respond to a liveness probe.
const livenessTimeout = 2 * time.Second

// liveReplicas filters out unresponsive servers, because lookups can still return a server that has
// just crashed. It returns an error if none is left. Servers with a measured round-trip time have
// just responded and are not probed again.
func liveReplicas(ctx context.Context, n content.Overlay, replicas []control.Replica) ([]control.Replica, error) {
	var unverified []tapestry.ID
	for _, r := range replicas {
		if !r.Measured && !slices.Contains(unverified, r.ID) { // one node may be listed for several delegated providers
			unverified = append(unverified, r.ID)
		}
	}
	probeCtx, cancel := context.WithTimeout(ctx, livenessTimeout)
	defer cancel()
	alive := content.Answering(probeCtx, n, unverified)
	if ctx.Err() != nil { // the caller's deadline cut the probes short, so they prove nothing
		return replicas, nil
	}
	left := slices.DeleteFunc(slices.Clone(replicas), func(r control.Replica) bool { return !r.Measured && !slices.Contains(alive, r.ID) })
	if len(left) == 0 && len(replicas) > 0 {
		return nil, &content.SilentError{Servers: unverified}
	}
	return left, nil
}
