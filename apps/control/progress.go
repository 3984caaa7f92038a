package control

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// Progress reports how much of a request is complete. A client opts in with the Progress request
// header, and then receives "102 Processing" responses that carry a Progress value in the same
// header.
type Progress struct {
	Stage string `json:"stage"` // current activity, such as "reading"
	Done  int64  `json:"done"`
	Total int64  `json:"total"`           // 0 if unknown
	Bytes bool   `json:"bytes,omitempty"` // Done and Total count bytes, not files or objects
}

const progressHeader = "Progress"

// progressInterval is the minimum time between two progress responses.
const progressInterval = 200 * time.Millisecond

type progressKey struct{}

// WithProgress returns a context whose requests report their progress to f. f is not called
// concurrently.
func WithProgress(ctx context.Context, f func(Progress)) context.Context {
	return context.WithValue(ctx, progressKey{}, f)
}

// Watched returns the progress callback that WithProgress attached to ctx, or nil.
func Watched(ctx context.Context) func(Progress) {
	f, _ := ctx.Value(progressKey{}).(func(Progress))
	return f
}

// requestProgress opts r in to progress responses if its context has a progress callback.
func requestProgress(r *http.Request) *http.Request {
	f := Watched(r.Context())
	if f == nil {
		return r
	}
	r.Header.Set(progressHeader, "true")
	return r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{
		Got1xxResponse: func(_ int, head textproto.MIMEHeader) error {
			var p Progress
			if json.Unmarshal([]byte(head.Get(progressHeader)), &p) == nil {
				f(p)
			}
			return nil
		},
	}))
}

// startProgress returns a context that forwards progress to the client, if r opted in. end must be
// called before the final response is written, and is idempotent.
func startProgress(ctx context.Context, w http.ResponseWriter, r *http.Request) (_ context.Context, end func()) {
	if r.Header.Get(progressHeader) == "" {
		return ctx, func() {}
	}
	var latest atomic.Pointer[Progress] // the newest unsent update, or nil
	// A goroutine sends, so that a client that has stopped reading cannot block the operation.
	group := job.NewGroup()
	group.Go(func() {
		for job.Sleep(group.Context(), progressInterval) {
			if p := latest.Swap(nil); p != nil {
				sendProgress(w, p)
			}
		}
	})
	return WithProgress(ctx, func(p Progress) { latest.Store(&p) }), group.Stop
}

func sendProgress(w http.ResponseWriter, p *Progress) {
	text, _ := json.Marshal(p) // Its fields always encode.
	w.Header().Set(progressHeader, string(text))
	w.WriteHeader(http.StatusProcessing)
	w.Header().Del(progressHeader)
}
