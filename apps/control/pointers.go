package control

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
)

// PointersRequest selects the pointers to one object, or any if GUID is nil.
type PointersRequest struct {
	GUID *tapestry.GUID `json:"guid,omitempty"`
	App  tapestry.AppID `json:"app,omitempty"`
}

// PointersReply has pointers by object, and those of each object by latency.
type PointersReply struct {
	Pointers []Pointer `json:"pointers"`
	More     bool      `json:"more"` // the list omits some
}

// A Pointer says that a server has an object.
type Pointer struct {
	GUID       tapestry.GUID  `json:"guid"`
	App        tapestry.AppID `json:"app"`
	Server     tapestry.ID    `json:"server"`
	LatencyMs  float64        `json:"latency_ms"`   // along the path of the publish
	ExpiresInS float64        `json:"expires_in_s"` // unless the server renews it
	Host       string         `json:"host,omitempty"`
}

// Pointers implements API.
func (c *Client) Pointers(ctx context.Context, q PointersRequest) (PointersReply, error) {
	return call[PointersReply](ctx, c, "pointers", q)
}
