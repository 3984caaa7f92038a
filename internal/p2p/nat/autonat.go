package nat

import (
	"context"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/host/autonat"

	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
)

// serveAutoNAT enables libp2p's AutoNAT service. The setting also turns on dial-backs (see
// dialback.HostOption).
func serveAutoNAT(cfg *libp2p.Config) {
	cfg.AutoNATConfig.EnableService = true
	if cfg.ThrottleInterval == 0 { // The default of 30 requests a minute is too low for a seed.
		cfg.ThrottleGlobalLimit, cfg.ThrottlePeerLimit, cfg.ThrottleInterval = 600, 10, time.Minute
	}
}

// requestAutoNAT is like request, for a helper that serves no dial-backs, such as a program's host
// without QUIC. AutoNAT dials only public addresses, and does not report which port it has reached.
func (d *detector) requestAutoNAT(ctx context.Context, p peer.ID, _ func(dialback.Tried) bool) (dialback.Report, network.Conn, error) {
	forwarded := d.forwardedAddrs(d.seenBy(p))
	conn, err := d.host.AskAutoNAT(ctx, p, slices.Concat(forwarded, d.DirectAddrs()))
	var tried dialback.Tried
	if len(forwarded) > 0 {
		tried.Addr = forwarded[0].String()
	}
	switch {
	case autonat.IsDialError(err):
		tried.Failure = err.Error()
	case err != nil:
		return dialback.Report{}, conn, err
	}
	return dialback.Report{Tried: []dialback.Tried{tried}}, conn, nil
}
