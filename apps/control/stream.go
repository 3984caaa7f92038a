package control

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"
)

// A streamLine is one line of the response of an operation that runs until the client disconnects.
// Only the last line has an error.
type streamLine[A any] struct {
	Event *A     `json:"event,omitempty"`
	Error *Error `json:"error,omitempty"`
}

// errStreamEnded is the error of a streaming operation that the daemon has ended.
var errStreamEnded = &Error{NoDaemon, "the daemon is stopping"}

// streamVerb returns the handler for a streaming operation. emit is safe for concurrent use until
// do returns.
func streamVerb[Q, A any](do func(ctx context.Context, q Q, emit func(A)) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var q Q
		if err := decodeRequest(w, r, maxRequest, &q); err != nil {
			writeError(w, err)
			return
		}
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		var mu sync.Mutex
		write := func(line streamLine[A]) {
			mu.Lock()
			defer mu.Unlock()
			out := http.NewResponseController(w)
			_ = out.SetWriteDeadline(time.Now().Add(streamWriteTimeout))
			if json.NewEncoder(w).Encode(line) != nil || out.Flush() != nil {
				cancel()
			}
		}
		w.Header().Set("Content-Type", "application/x-ndjson")
		w.Header().Set("Connection", "close") // The write deadline must not affect another request.
		last := errStreamEnded
		if err := do(ctx, q, func(event A) { write(streamLine[A]{Event: &event}) }); err != nil {
			last = &Error{CodeOf(err), err.Error()}
		}
		write(streamLine[A]{Error: last})
	}
}

// streamWriteTimeout ends an operation whose client has stopped reading.
const streamWriteTimeout = 2 * time.Second

// stream runs a streaming operation until it fails or ctx is done, in which case it returns nil.
func stream[A any](ctx context.Context, c *Client, name string, q any, emit func(A)) error {
	response, err := c.post(ctx, name, q)
	if err == nil {
		defer response.Body.Close()
		err = readStream(json.NewDecoder(response.Body), emit)
	}
	if ctx.Err() != nil {
		return nil
	}
	return c.translateDisconnect(err)
}

func readStream[A any](d *json.Decoder, emit func(A)) error {
	for {
		var line streamLine[A]
		if err := d.Decode(&line); err != nil {
			return err
		}
		if line.Error != nil {
			return line.Error
		}
		if line.Event != nil {
			emit(*line.Event)
		}
	}
}
