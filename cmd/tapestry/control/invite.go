package control

import "context"

// An Inviter is an API that also issues tokens for its private overlay.
type Inviter interface {
	Invite(ctx context.Context, q InviteRequest) (InviteReply, error)
}

// InviteRequest asks for a token with which another daemon can join.
type InviteRequest struct {
	Addresses []string `json:"addresses,omitempty"` // the seeds to name; by default the daemon chooses
}

// InviteReply holds a token. It contains the overlay's secret.
type InviteReply struct {
	Token     string   `json:"token"`
	Addresses []string `json:"addresses"` // the seeds in the token
	Public    bool     `json:"public"`    // one of them is a name or a public address
	// Isolated means that the daemon has lost its overlay, perhaps because its secret is out of date.
	Isolated bool `json:"isolated,omitempty"`
}

// Invite asks for a token.
func (c *Client) Invite(ctx context.Context, q InviteRequest) (InviteReply, error) {
	return call[InviteReply](ctx, c, "invite", q)
}
