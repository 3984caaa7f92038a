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
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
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
	publish := verb(maxMany, unlessStalled(api, func(ctx context.Context, q PublishRequest) (publishReplyJSON, error) {
		a, err := api.Publish(ctx, q)
		return encodePublishReply(a), err
	}))
	expose := streamVerb(func(ctx context.Context, q exposeRequest, emit func(tunnel.Event)) error {
		return api.Expose(ctx, q.spec(), emit)
	})
	operations := map[string]http.HandlerFunc{
		"publish":           publish,
		"publish-excluding": publish, // The command of release 0.11.0 uses this name for exclusions.
		"unpublish":         verb(maxMany, unlessStalled(api, api.Unpublish)),
		"publish-objects":   verb(maxMany, unlessStalled(api, api.PublishObjects)),
		"unpublish-objects": verb(maxMany, unlessStalled(api, api.UnpublishObjects)),
		"share":             verb(maxShare, unlessStalled(api, api.Share)),
		"shares":            verb(maxRequest, api.Shares),
		"hints":             verb(maxRequest, api.Hints),
		"download":          download(api),
		"sources":           verb(maxRequest, api.Sources),
		"exchange":          exchange(api),

		"locate":    verb(maxRequest, api.Locate),
		"watch":     streamVerb(api.Watch),
		"route":     verb(maxRequest, api.Route),
		"multicast": verb(maxRequest, api.Multicast),
		"nodes":     verb(maxRequest, api.Nodes),
		"explain":   verb(maxRequest, api.Explain),
		"pointers":  verb(maxRequest, api.Pointers),
		"hosts":     verb(maxMany, api.Hosts),
		"resolve":   verb(maxRequest, api.Resolve),
		"ping":      verb(maxRequest, api.Ping),

		"status":  verb(maxMany, api.Status),
		"examine": verb(maxRequest, api.Examine),
		"reload":  verb(maxRequest, api.Reload),
		"drain":   verb(maxRequest, api.Drain),
		"stop":    serveStop(api),

		"invite": verb(maxRequest, api.Invite),
		"roster": verb(maxRequest, api.Roster),
		"lock":   verb(maxMany, api.LockOverlay),
		"cancel": verb(maxRequest, api.Cancel),
		"remove": verb(maxMany, api.Remove),

		"mirror-list":   verb(maxMany, api.MirrorList),
		"mirror-remove": verb(maxMany, api.MirrorRemove),
		"mirror-verify": verb(maxMany, unlessStalled(api, api.MirrorVerify)),
		"mirror-pull":   verb(maxRequest, unlessStalled(api, api.MirrorPull)),

		"expose":   expose,
		"unexpose": verb(maxRequest, api.Unexpose),
		"connect":  streamVerb(api.Connect),
		"services": verb(maxRequest, api.Services),
		"pipe":     servePipe(api),
	}
	mux := http.NewServeMux()
	for name, serve := range operations {
		mux.Handle("POST /v1/"+name, serve)
	}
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
	return handler(idleContext, func(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
		g, err := tapestry.ParseID(r.PathValue("guid"))
		if err != nil {
			return &Error{BadRequest, err.Error()}
		}
		ctx, end := startProgress(ctx, w, r)
		defer end() // in case Fetch panics
		body, got, err := api.Fetch(ctx, g)
		end()
		if err != nil {
			return explainIdle(ctx, err)
		}
		defer body.Close()
		about, err := json.Marshal(got)
		if err != nil {
			return err
		}
		w.Header().Set(fetchedHeader, string(about))
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Length", fmt.Sprint(got.Size))
		// The header is sent, so a copy error cannot be reported. The client sees a short body.
		_, _ = io.Copy(w, body)
		return nil
	})
}

// requestContext is the contextFunc for which the timeout limits the whole operation.
func requestContext(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, timeout)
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
	Error     Error           `json:"error"`
	Sensitive *SensitiveError `json:"sensitive,omitempty"`
}

func writeError(w http.ResponseWriter, err error) {
	code := CodeOf(err)
	if after := retryAfter(err); after > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(after.Seconds()))))
	}
	sensitive, _ := errors.AsType[*SensitiveError](err)
	writeJSON(w, code.status(), errorBody{Error{code, err.Error()}, sensitive})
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
