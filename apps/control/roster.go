package control

import (
	"context"

	"github.com/tapestry-dolr/tapestry"
)

// RosterRequest asks for the overlay's hosts and invitations.
type RosterRequest struct {
	ToSign bool   `json:"to_sign,omitempty"` // fail unless the daemon can sign
	Key    []byte `json:"key,omitempty"`     // as in RemoveRequest
	// Distrusted are the hosts whose reports of other hosts are ignored.
	Distrusted []tapestry.ID `json:"distrusted,omitempty"`
}

// LockRequest restricts the overlay to the hosts that the operator has confirmed.
type LockRequest struct {
	Keep  []tapestry.Member `json:"keep"`
	Force bool              `json:"force,omitempty"` // lock even if the daemon cannot see the overlay
}

// CancelRequest cancels an invitation.
type CancelRequest struct {
	ID string `json:"id,omitempty"` // empty for all
}

// RemoveRequest removes hosts.
type RemoveRequest struct {
	Hosts []tapestry.Member `json:"hosts"`
	Key   []byte            `json:"key,omitempty"` // a private key to use instead of the daemon's; not stored
	// Force and KeepInvitation are the flags of tapestry remove.
	Force          bool `json:"force,omitempty"`
	KeepInvitation bool `json:"keep_invitation,omitempty"`
}

// Roster implements API.
func (c *Client) Roster(ctx context.Context, q RosterRequest) (tapestry.Roster, error) {
	return call[tapestry.Roster](ctx, c, "roster", q)
}

// LockOverlay implements API.
func (c *Client) LockOverlay(ctx context.Context, q LockRequest) (struct{}, error) {
	return call[struct{}](ctx, c, "lock", q)
}

// Cancel implements API.
func (c *Client) Cancel(ctx context.Context, q CancelRequest) (struct{}, error) {
	return call[struct{}](ctx, c, "cancel", q)
}

// Remove implements API.
func (c *Client) Remove(ctx context.Context, q RemoveRequest) (tapestry.Roster, error) {
	return call[tapestry.Roster](ctx, c, "remove", q)
}
