package control

import "context"

// ReloadRequest asks the daemon to reload its configuration.
type ReloadRequest struct{}

// ReloadReply confirms that the configuration is valid and was reloaded.
type ReloadReply struct {
	// Restart lists the changed settings that need a restart.
	Restart []string `json:"restart"`
	// Applied lists the settings whose changes, or whose files' changes, have taken effect.
	Applied []string `json:"applied,omitempty"`
	// Retrying describes the ports of connect that are not available yet.
	Retrying []string `json:"retrying,omitempty"`
}

// Reload makes the daemon reload its configuration. If the new one is invalid, the daemon returns
// an error and keeps the old one.
func (c *Client) Reload(ctx context.Context, q ReloadRequest) (ReloadReply, error) {
	return call[ReloadReply](ctx, c, "reload", q)
}
