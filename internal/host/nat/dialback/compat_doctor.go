package dialback

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"
)

// LegacyApp is the application under which daemons up to release 0.4.0 request and serve the probe.
const LegacyApp = "doctor"

// ServeLegacy serves one probe of LegacyApp, whose requester reads only one list of results.
func (srv *Server) ServeLegacy(ctx context.Context, s network.Stream) { srv.serve(ctx, s, true) }
