package daemon

import (
	"bytes"
	"net/http"
	"sync"
)

// oneAtATime serializes the calls of h, which needs much more memory than its response takes. The
// response is sent afterwards, so that a slow client does not delay the others.
func oneAtATime(h http.Handler) http.Handler {
	var mu sync.Mutex
	render := func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		h.ServeHTTP(w, r)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		buffered := &bufferedResponse{ResponseWriter: w}
		render(buffered, r)
		_, _ = buffered.body.WriteTo(w) // A write error means that the client has disconnected.
	})
}

type bufferedResponse struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (b *bufferedResponse) Write(p []byte) (int, error) { return b.body.Write(p) }
