package control

import (
	"context"
	"io"
	"net/http"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
)

// An Exchanger lets a client query the servers of a file itself, in order to
// compare the file with one that only the client can read.
type Exchanger interface {
	// Sources returns the servers of a file or folder, nearest first. The list is empty for a file
	// that the daemon has itself.
	Sources(ctx context.Context, q SourcesRequest) (SourcesReply, error)
	// Exchange sends requests on a new stream, and returns the responses as they arrive.
	Exchange(ctx context.Context, q ExchangeRequest) (io.ReadCloser, error)
}

// SourcesRequest asks for the servers of a file or folder.
type SourcesRequest struct {
	GUID   tapestry.GUID `json:"guid"`
	Folder bool          `json:"folder,omitempty"` // the client wants the files that the object lists
}

// SourcesReply is the response to a SourcesRequest.
type SourcesReply struct {
	Servers []peer.AddrInfo `json:"servers"`
}

// ExchangeRequest holds encoded requests of the application transfer or delta.
type ExchangeRequest struct {
	Server   peer.AddrInfo  `json:"server"`
	GUID     tapestry.GUID  `json:"guid"` // of the stream
	App      tapestry.AppID `json:"app"`
	Requests []byte         `json:"requests"`
}

// Sources implements Exchanger.
func (c *Client) Sources(ctx context.Context, q SourcesRequest) (SourcesReply, error) {
	return call[SourcesReply](ctx, c, "sources", q)
}

// Exchange implements Exchanger. The client's timeout limits only the time without any data.
func (c *Client) Exchange(ctx context.Context, q ExchangeRequest) (io.ReadCloser, error) {
	response, err := c.post(ctx, "exchange", q)
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}

// exchange returns the handler for Exchanger.Exchange.
func exchange(api Exchanger) http.HandlerFunc {
	return operation(maxMany, idleContext, func(ctx context.Context, w http.ResponseWriter, _ *http.Request, q ExchangeRequest) error {
		responses, err := api.Exchange(ctx, q)
		if err != nil {
			return explainIdle(ctx, err)
		}
		defer responses.Close()
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = io.Copy(flushingWriter{w}, responses) // After an error, the client sees a short body.
		return nil
	})
}

// A flushingWriter sends each write immediately.
type flushingWriter struct{ to http.ResponseWriter }

func (w flushingWriter) Write(p []byte) (int, error) {
	n, err := w.to.Write(p)
	if err != nil {
		return n, err
	}
	return n, http.NewResponseController(w.to).Flush()
}
