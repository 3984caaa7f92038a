package control

import (
	"context"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// InviteRequest asks for a token with which another daemon can join.
type InviteRequest struct {
	Addresses []string `json:"addresses,omitempty"` // the seeds to name; by default the daemon chooses
	// For and Uses are those of tapestry.InvitationConfig. They require a locked overlay.
	For  time.Duration `json:"for,omitempty"`
	Uses int           `json:"uses,omitempty"`
	// Stateless is that of tapestry.InvitationConfig.
	Stateless bool `json:"stateless,omitempty"`
	// NewSigner first makes the daemon the overlay's signer.
	NewSigner bool `json:"new_signer,omitempty"`
}

// InviteReply holds a token. It contains the overlay's secret.
type InviteReply struct {
	Token     string   `json:"token"`
	Addresses []string `json:"addresses"` // the seeds in the token
	Public    bool     `json:"public"`    // one of them is a name or a public address
	// Isolated means that the daemon has lost its overlay, perhaps because its secret is out of date.
	Isolated bool `json:"isolated,omitempty"`
	// Invitation is zero unless the overlay is locked.
	Invitation tapestry.Invitation `json:"invitation,omitzero"`
}

// Invite asks for a token.
func (c *Client) Invite(ctx context.Context, q InviteRequest) (InviteReply, error) {
	return call[InviteReply](ctx, c, "invite", q)
}
