package control

import (
	"context"
	"io"
	"net/http"
)

// StopReply confirms that the daemon has released its state directory.
type StopReply struct {
	Stopped bool `json:"stopped"`
}

// Stop shuts the daemon down, and waits until it has released its state directory.
func (c *Client) Stop(ctx context.Context) (StopReply, error) {
	if c.timeout > 0 { // No grace is needed, because the daemon reports no timeout.
		var cancel context.CancelFunc
		late := Errorf(Timeout, "the daemon has not stopped within %v, but may still do so", c.timeout)
		ctx, cancel = context.WithTimeoutCause(ctx, c.timeout, late)
		defer cancel()
	}
	return call[StopReply](ctx, c, "stop", struct{}{})
}

// serveStop returns the handler for API.Stop. It takes the connection from the HTTP server,
// which is closed before the response is due.
func serveStop(api API) http.HandlerFunc {
	return operation(maxRequest, requestContext, func(_ context.Context, w http.ResponseWriter, _ *http.Request, _ struct{}) error {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return err
		}
		api.Stop(func() {
			defer conn.Close()
			// A write error means that the client has disconnected.
			_, _ = io.WriteString(conn, "HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n"+`{"stopped":true}`)
		})
		return nil
	})
}
