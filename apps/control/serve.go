package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// Header names and request size limits.
const (
	timeoutHeader = "Timeout"
	fetchedHeader = "Fetched"
	maxRequest    = 1 << 20   // limit on a request body, in bytes
	maxMany       = 16 << 20  // limit for requests that list up to 100 000 files or objects, in bytes
	maxShare      = 768 << 20 // limit for a request with a folder's manifest and hints, in bytes
)

// Serve returns the control API as an HTTP handler.
func Serve(api API) http.Handler {
	mux := http.NewServeMux()
	publish := verb(maxMany, func(ctx context.Context, q PublishRequest) (publishReplyJSON, error) {
		a, err := api.Publish(ctx, q)
		return encodePublishReply(a), err
	})
	mux.Handle("POST /v1/publish", publish)
	mux.Handle("POST /v1/publish-excluding", publish)
	mux.Handle("POST /v1/unpublish", verb(maxMany, api.Unpublish))
	mux.Handle("POST /v1/publish-objects", verb(maxMany, api.PublishObjects))
	mux.Handle("POST /v1/unpublish-objects", verb(maxMany, api.UnpublishObjects))
	mux.Handle("POST /v1/drain", verb(maxRequest, api.Drain))
	mux.Handle("POST /v1/locate", verb(maxRequest, api.Locate))
	mux.Handle("POST /v1/route", verb(maxRequest, api.Route))
	mux.Handle("POST /v1/multicast", verb(maxRequest, api.Multicast))
	mux.Handle("POST /v1/nodes", verb(maxRequest, api.Nodes))
	mux.Handle("POST /v1/explain", verb(maxRequest, api.Explain))
	mux.Handle("POST /v1/status", verb(maxMany, api.Status))
	mux.Handle("POST /v1/examine", verb(maxRequest, api.Examine))
	mux.Handle("POST /v1/reload", verb(maxRequest, api.Reload))
	mux.Handle("POST /v1/invite", verb(maxRequest, api.Invite))
	mux.Handle("POST /v1/pointers", verb(maxRequest, api.Pointers))
	mux.Handle("POST /v1/share", verb(maxShare, api.Share))
	mux.Handle("POST /v1/shares", verb(maxRequest, api.Shares))
	mux.Handle("POST /v1/hints", verb(maxRequest, api.Hints))
	mux.Handle("POST /v1/stop", serveStop(api))
	serveRoster(mux, api)
	mux.Handle("POST /v1/download", download(api))
	mux.Handle("POST /v1/sources", verb(maxRequest, api.Sources))
	mux.Handle("POST /v1/exchange", exchange(api))
	serveMirror(mux, api)
	serveServices(mux, api)
	serveHosts(mux, api)
	mux.Handle("POST /v1/pipe", servePipe(api))
	mux.Handle("GET /v1/objects/{guid}", object(api))
	return mux
}

// verb returns the handler for one operation. limit is the maximum body size in bytes.
func verb[Q, A any](limit int, do func(context.Context, Q) (A, error)) http.HandlerFunc {
	return operation(limit, requestContext, func(ctx context.Context, w http.ResponseWriter, r *http.Request, q Q) error {
		ctx, end := startProgress(ctx, w, r)
		defer end() // in case do panics
		a, err := do(ctx, q)
		end()
		if err == nil {
			writeJSON(w, http.StatusOK, a)
		}
		return err
	})
}

// object returns the handler that serves a file's content.
func object(api API) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel, err := idleContext(r)
		if err != nil {
			writeError(w, err)
			return
		}
		defer cancel()
		g, err := tapestry.ParseID(r.PathValue("guid"))
		if err != nil {
			writeError(w, &Error{BadRequest, err.Error()})
			return
		}
		ctx, end := startProgress(ctx, w, r)
		defer end() // in case Fetch panics
		body, got, err := api.Fetch(ctx, g)
		end()
		if err != nil {
			writeError(w, explainIdle(ctx, err))
			return
		}
		defer body.Close()
		about, err := json.Marshal(got)
		if err != nil {
			writeError(w, err)
			return
		}
		w.Header().Set(fetchedHeader, string(about))
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Length", fmt.Sprint(got.Size))
		// The header is sent, so a copy error cannot be reported. The client sees a short body.
		_, _ = io.Copy(w, body)
	}
}

// requestContext returns r's context, with the deadline from the Timeout header.
func requestContext(r *http.Request) (context.Context, context.CancelFunc, error) {
	d, err := timeoutOf(r)
	if err != nil {
		return nil, nil, err
	}
	if d == 0 {
		ctx, cancel := context.WithCancel(r.Context())
		return ctx, cancel, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), d)
	return ctx, cancel, nil
}

// timeoutOf returns the value of r's Timeout header, or 0 if it has none.
func timeoutOf(r *http.Request) (time.Duration, error) {
	text := r.Header.Get(timeoutHeader)
	if text == "" {
		return 0, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, Errorf(BadRequest, "header %s: %q is not a positive duration", timeoutHeader, text)
	}
	return d, nil
}

// errorBody is the JSON form of an error response.
type errorBody struct {
	Error Error `json:"error"`
}

func writeError(w http.ResponseWriter, err error) {
	code := CodeOf(err)
	if after := retryAfter(err); after > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(after.Seconds()))))
	}
	writeJSON(w, code.status(), errorBody{Error{code, err.Error()}})
}

// retryAfter returns the retry delay that err carries, or 0.
func retryAfter(err error) time.Duration {
	var busy *tapestry.BusyError
	var limit *tapestry.LimitError
	switch {
	case errors.As(err, &busy):
		return busy.RetryAfter
	case errors.As(err, &limit):
		return limit.RetryAfter
	}
	return 0
}

func writeJSON(w http.ResponseWriter, status int, a any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	// A write error means that the client has disconnected.
	_ = json.NewEncoder(w).Encode(a)
}
