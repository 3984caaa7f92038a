package control

import (
	"cmp"
	"context"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
)

// UnexposeRequest asks to stop an exposed service.
type UnexposeRequest struct {
	Name string `json:"name"`
	// Backend is the address of the backend to stop. It is required if the service has several.
	Backend string `json:"backend,omitempty"`
}

// ServicesRequest asks for the replicas of the named services, or of all.
type ServicesRequest struct {
	Names []string `json:"names"`
}

// ServicesReply lists services by name.
type ServicesReply struct {
	Services []Service          `json:"services"`
	Missing  []tapestry.Missing `json:"missing,omitempty"` // parts of the overlay that did not name theirs
	// Doubt says why the daemon may be cut off from further services.
	Doubt string `json:"doubt,omitempty"`
}

// Service lists the replicas of a service, nearest first.
type Service struct {
	Name     string           `json:"name"`
	Replicas []ServiceReplica `json:"replicas"`
	Error    string           `json:"error,omitempty"` // why the replicas are unknown
	// Down has the reason for each backend of this daemon that gets no connections.
	Down []string `json:"down,omitempty"`
}

// ServiceReplica is one replica of a service.
type ServiceReplica struct {
	Peer   string  `json:"peer"`
	Zone   string  `json:"zone"`
	Weight int     `json:"weight"`
	RTTMs  float64 `json:"rtt_ms"`
	State  string  `json:"state"`            // a service.State, or "excluded"
	Reason string  `json:"reason,omitempty"` // why the replica is avoided
	Host   string  `json:"host,omitempty"`
}

// WatchEvent holds the current servers of an object, or the reason why they are unknown for now.
type WatchEvent struct {
	LocateReply
	Error string `json:"error,omitempty"`
}

// An exposeRequest distinguishes an empty allow from an omitted one.
type exposeRequest struct {
	tunnel.ExposeSpec
	Allow *string `json:"allow"`
}

func (q exposeRequest) spec() tunnel.ExposeSpec {
	spec := q.ExposeSpec
	if q.Allow != nil {
		spec.Allow = cmp.Or(*q.Allow, tunnel.EmptyList)
	}
	return spec
}

// Expose implements API.
func (c *Client) Expose(ctx context.Context, q tunnel.ExposeSpec, emit func(tunnel.Event)) error {
	return stream(ctx, c, "expose", q, emit)
}

// Unexpose implements API.
func (c *Client) Unexpose(ctx context.Context, q UnexposeRequest) (struct{}, error) {
	return call[struct{}](ctx, c, "unexpose", q)
}

// Connect implements API.
func (c *Client) Connect(ctx context.Context, q tunnel.ConnectSpec, emit func(tunnel.Event)) error {
	return stream(ctx, c, "connect", q, emit)
}

// Services implements API.
func (c *Client) Services(ctx context.Context, q ServicesRequest) (ServicesReply, error) {
	return call[ServicesReply](ctx, c, "services", q)
}

// Watch implements API.
func (c *Client) Watch(ctx context.Context, q LocateRequest, emit func(WatchEvent)) error {
	return stream(ctx, c, "watch", q, emit)
}
