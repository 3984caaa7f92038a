package delegated

import (
	"context"
	"net/http"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
)

// Node is the response of /tapestry/v1/node: the node's ID, addresses and state.
type Node struct {
	ID    tapestry.ID   `json:"id"`
	Peer  peer.AddrInfo `json:"peer"`
	State string        `json:"state"` // as in tapestry.Status
}

// Seeds is a tapestry.SeedSource that discovers bootstrap peers through their HTTP services (see
// NewServer). It queries every address that the URL's host name resolves to, for example the pods
// of a Kubernetes headless service. No peer IDs are configured, so it trusts DNS and the network to
// identify the nodes.
//
//	tapestry.WithSeeds(delegated.Seeds{URL: "http://tapestry.default.svc:8190"})
type Seeds struct {
	// URL is the address of the services, as scheme://host[:port].
	URL string
	// Lookup resolves a host name. If nil, the system resolver is used.
	Lookup func(ctx context.Context, host string) ([]string, error)
	// Client sends the requests. If nil, a client without keep-alives is used.
	Client *http.Client
}

var _ tapestry.SeedSource = Seeds{}

// Check returns an error if the URL is not valid.
func (s Seeds) Check() error { return bootstrap.HTTPSeeds(s).Check() }

// Seeds queries all addresses concurrently. It returns the peers that responded, together with the
// errors of the other addresses.
func (s Seeds) Seeds(ctx context.Context) (found []peer.AddrInfo, err error) {
	return bootstrap.HTTPSeeds(s).Seeds(ctx)
}

// describeNode serves /tapestry/v1/node.
func describeNode(n *tapestry.Node) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		s := n.Status()
		me := Node{ID: s.ID, State: s.State, Peer: peer.AddrInfo{ID: s.Peer}}
		for _, text := range s.Addrs {
			if a, err := multiaddr.NewMultiaddr(text); err == nil { // the host's own addresses always parse
				me.Peer.Addrs = append(me.Peer.Addrs, a)
			}
		}
		noStore(w)
		writeJSON(w, me)
	}
}
