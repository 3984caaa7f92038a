package control

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
)

// HostsRequest asks for the host names of nodes.
type HostsRequest struct {
	IDs  []tapestry.ID `json:"ids"`
	Text string        `json:"text"` // a message that mentions nodes
}

// HostsReply holds the host names that are known.
type HostsReply struct {
	Names map[tapestry.ID]string `json:"names"`
	Text  string                 `json:"text"` // the message, followed by the names of its nodes
}

// ResolveRequest asks for the node that a user has named.
type ResolveRequest struct {
	Name string `json:"name"`
}

// PingRequest asks for one probe of a node.
type PingRequest struct {
	ID   tapestry.ID `json:"id"`
	Dial bool        `json:"dial"` // try to connect if there is no connection
}

// PingReply describes the response to a probe.
type PingReply struct {
	ID        tapestry.ID `json:"id"`
	Peer      string      `json:"peer,omitempty"`
	Host      string      `json:"host,omitempty"`
	Path      string      `json:"path"`                // direct, punched, relayed, overlay or local
	Transport string      `json:"transport,omitempty"` // of the connection, such as quic or tcp
	Address   string      `json:"address,omitempty"`   // its remote multiaddr
	Hops      int         `json:"hops,omitempty"`      // through the overlay
	RTTMs     float64     `json:"rtt_ms"`
}

// Hosts implements API.
func (c *Client) Hosts(ctx context.Context, q HostsRequest) (HostsReply, error) {
	return call[HostsReply](ctx, c, "hosts", q)
}

// Resolve implements API.
func (c *Client) Resolve(ctx context.Context, q ResolveRequest) (tapestry.ID, error) {
	return call[tapestry.ID](ctx, c, "resolve", q)
}

// Ping implements API.
func (c *Client) Ping(ctx context.Context, q PingRequest) (PingReply, error) {
	return call[PingReply](ctx, c, "ping", q)
}
