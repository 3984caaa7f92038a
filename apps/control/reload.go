package control

import "context"

// ReloadRequest asks the daemon to reload its configuration.
type ReloadRequest struct {
	// ConfirmAccess drops the restrictions of the last run that the settings lack.
	ConfirmAccess bool `json:"confirm_access,omitempty"`
	// Restriction, if set, limits that to one of them.
	Restriction string `json:"restriction,omitempty"`
}

// ReloadReply confirms that the configuration is valid and was reloaded.
type ReloadReply struct {
	// Restored lists the deleted files of the state directory that have been written again.
	Restored []string `json:"restored,omitempty"`
	// Restart lists the changed settings that need a restart.
	Restart []string `json:"restart"`
	// Applied lists the settings whose changes, or whose files' changes, have taken effect.
	Applied []string `json:"applied,omitempty"`
	// Retrying describes the ports of connect that are not available yet.
	Retrying []string `json:"retrying,omitempty"`
	// Confirmed lists the restrictions whose removal the request has confirmed.
	Confirmed []string `json:"confirmed,omitempty"`
}

// Reload makes the daemon reload its configuration. If the new one is invalid, the daemon returns
// an error and keeps the old one, except that revocations take effect.
func (c *Client) Reload(ctx context.Context, q ReloadRequest) (ReloadReply, error) {
	return call[ReloadReply](ctx, c, "reload", q)
}
