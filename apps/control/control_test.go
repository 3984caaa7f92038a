package control_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/unixsocket"
)

// fake is a control.API that records the last request. It fails with fail, or blocks if hang is
// set.
type fake struct {
	control.API // the operations that no test calls

	fail     error
	hang     bool
	request  any
	deadline time.Time
}

func respond[A any](ctx context.Context, f *fake, q any, a A) (A, error) {
	f.request = q
	f.deadline, _ = ctx.Deadline()
	if f.hang {
		<-ctx.Done()
		return a, ctx.Err()
	}
	return a, f.fail
}

func (f *fake) Publish(ctx context.Context, q control.PublishRequest) (control.PublishReply, error) {
	return respond(ctx, f, q, control.PublishReply{Placed: []control.Object{{Path: q.Paths[0], Size: int64(len(q.Paths[0]))}}})
}

func (f *fake) Unpublish(ctx context.Context, q control.UnpublishRequest) (control.UnpublishReply, error) {
	return respond(ctx, f, q, control.UnpublishReply{GUIDs: q.GUIDs})
}

func (f *fake) PublishObjects(ctx context.Context, q control.ObjectsRequest) (control.ObjectsReply, error) {
	return respond(ctx, f, q, control.ObjectsReply{Done: len(q.GUIDs)})
}

func (f *fake) UnpublishObjects(ctx context.Context, q control.ObjectsRequest) (control.ObjectsReply, error) {
	return respond(ctx, f, q, control.ObjectsReply{More: len(q.GUIDs)})
}

func (f *fake) AwaitStall(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (f *fake) Drain(ctx context.Context, q control.DrainRequest) (control.ObjectsReply, error) {
	return respond(ctx, f, q, control.ObjectsReply{Done: 7})
}

func (f *fake) Locate(ctx context.Context, q control.LocateRequest) (control.LocateReply, error) {
	return respond(ctx, f, q, control.LocateReply{GUID: q.GUID, Replicas: []control.Replica{{RTTMs: 1.5}}})
}

func (f *fake) Route(ctx context.Context, q control.RouteRequest) (control.RouteReply, error) {
	return respond(ctx, f, q, control.RouteReply{Reply: q.Message})
}

func (f *fake) Nodes(ctx context.Context, q control.NodesRequest) (tapestry.NodeList, error) {
	return respond(ctx, f, q, tapestry.NodeList{Nodes: []tapestry.NodeInfo{{Attributes: map[string]string{"under": q.Prefix.String()}}}})
}

func (f *fake) Multicast(ctx context.Context, q control.MulticastRequest) (control.MulticastReply, error) {
	return respond(ctx, f, q, control.MulticastReply{Reached: len(q.Prefix)})
}

func (f *fake) Explain(ctx context.Context, q control.ExplainRequest) (control.ExplainReply, error) {
	return respond(ctx, f, q, control.ExplainReply{Answer: "absent"})
}

func (f *fake) Status(ctx context.Context, q control.StatusRequest) (control.StatusReply, error) {
	return respond(ctx, f, q, control.StatusReply{Version: "v", Node: tapestry.Status{Peer: "\x00\x01p"}})
}

func (f *fake) Examine(ctx context.Context, q control.ExamineRequest) (control.ExamineReply, error) {
	return respond(ctx, f, q, control.ExamineReply{Mode: "auto"})
}

func (f *fake) Fetch(ctx context.Context, g tapestry.GUID) (io.ReadCloser, control.Fetched, error) {
	got, err := respond(ctx, f, g, control.Fetched{GUID: g, Size: 5})
	return io.NopCloser(strings.NewReader("bytes")), got, err
}

// serve serves api on a socket and returns a client for it.
func serve(t *testing.T, api control.API, timeout time.Duration) *control.Client {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s")
	listener, err := unixsocket.Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(control.Serve(api))
	server.Listener.Close()
	server.Listener = listener
	server.Start()
	t.Cleanup(server.Close)
	return control.NewClient(path, timeout)
}

func TestRoundTripOfEveryVerb(t *testing.T) {
	c, g := serve(t, new(fake), time.Minute), tapestry.GUIDFromBytes([]byte("x"))
	if a, err := c.Publish(t.Context(), control.PublishRequest{Paths: []string{"/p"}}); err != nil || a.Placed[0].Path != "/p" {
		t.Errorf("publish: %+v, %v", a, err)
	}
	odd := filepath.Join(t.TempDir(), "caf\xed\xa0\x80") // Windows allows this unpaired surrogate.
	if a, err := c.Publish(t.Context(), control.PublishRequest{Paths: []string{odd, "/p"}}); err != nil || a.Placed[0] != (control.Object{Path: odd, Size: int64(len(odd))}) {
		t.Errorf("publish a name that is not UTF-8: %+v, %v", a, err)
	}
	if a, err := c.Unpublish(t.Context(), control.UnpublishRequest{GUIDs: []tapestry.GUID{g}}); err != nil || a.GUIDs[0] != g {
		t.Errorf("unpublish: %+v, %v", a, err)
	}
	many := control.ObjectsRequest{App: "a", GUIDs: []tapestry.GUID{g, {}}}
	if a, err := c.PublishObjects(t.Context(), many); err != nil || a.Done != 2 {
		t.Errorf("publish objects: %+v, %v", a, err)
	}
	if a, err := c.UnpublishObjects(t.Context(), many); err != nil || a.More != 2 {
		t.Errorf("unpublish objects: %+v, %v", a, err)
	}
	if a, err := c.Drain(t.Context(), control.DrainRequest{}); err != nil || a.Done != 7 {
		t.Errorf("drain: %+v, %v", a, err)
	}
	if a, err := c.Locate(t.Context(), control.LocateRequest{GUID: g}); err != nil || a.GUID != g || a.Replicas[0].RTTMs != 1.5 {
		t.Errorf("locate: %+v, %v", a, err)
	}
	if a, err := c.Route(t.Context(), control.RouteRequest{To: g, Message: "hello"}); err != nil || a.Reply != "hello" {
		t.Errorf("route: %+v, %v", a, err)
	}
	if a, err := c.Explain(t.Context(), control.ExplainRequest{GUID: g}); err != nil || a.Answer != "absent" {
		t.Errorf("explain: %+v, %v", a, err)
	}
	if a, err := c.Status(t.Context(), control.StatusRequest{}); err != nil || a.Version != "v" {
		t.Errorf("status: %+v, %v", a, err)
	}
	if a, err := c.Examine(t.Context(), control.ExamineRequest{}); err != nil || a.Mode != "auto" {
		t.Errorf("examine: %+v, %v", a, err)
	}
	body, got, err := c.Fetch(t.Context(), g)
	if err != nil || got.GUID != g {
		t.Fatalf("fetch: %+v, %v", got, err)
	}
	defer body.Close()
	if b, err := io.ReadAll(body); err != nil || string(b) != "bytes" {
		t.Errorf("fetch: %q, %v", b, err)
	}
}

func TestErrorCodesRoundTrip(t *testing.T) {
	for err, want := range map[error]control.Code{
		tapestry.ErrNotFound:          control.NotFound,
		tapestry.ErrUnknown:           control.Unknown,
		tapestry.ErrNotJoined:         control.NotJoined,
		tapestry.ErrNoRoute:           control.NoRoute,
		tapestry.ErrNoHandler:         control.NoHandler,
		tapestry.ErrPayloadTooLarge:   control.TooLarge,
		tapestry.ErrBusy:              control.Busy,
		tapestry.ErrLimit:             control.Limit,
		tapestry.ErrInvalid:           control.Invalid,
		tapestry.ErrDatastore:         control.Datastore,
		tapestry.ErrMaybeDelivered:    control.Maybe,
		context.DeadlineExceeded:      control.Timeout,
		errors.New("something broke"): control.Internal,
	} {
		c := serve(t, &fake{fail: fmt.Errorf("deep inside: %w", &tapestry.OpError{Op: "locate", Err: err})}, time.Minute)
		_, got := c.Locate(t.Context(), control.LocateRequest{})
		if control.CodeOf(got) != want || !strings.Contains(got.Error(), err.Error()) {
			t.Errorf("%v arrived as %s: %v", err, control.CodeOf(got), got)
		}
		if _, _, got := c.Fetch(t.Context(), tapestry.GUID{}); control.CodeOf(got) != want {
			t.Errorf("fetch: %v arrived as %s", err, control.CodeOf(got))
		}
	}
}

func TestRetryAfterWhenBusy(t *testing.T) {
	api := &fake{fail: &tapestry.OpError{Op: "locate", Err: &tapestry.BusyError{RetryAfter: 1200 * time.Millisecond}}}
	w := httptest.NewRecorder()
	control.Serve(api).ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/locate", strings.NewReader("{}")))
	if got := w.Header().Get("Retry-After"); w.Code != http.StatusServiceUnavailable || got != "2" {
		t.Errorf("status %d, Retry-After %q: want 503, 2 (seconds)", w.Code, got)
	}
	if !strings.Contains(w.Body.String(), "try again in 1.2s") {
		t.Errorf("body: %s", w.Body)
	}
}

func TestRetryAfterAtLimit(t *testing.T) {
	api := &fake{fail: &tapestry.OpError{Op: "publish", Err: &tapestry.LimitError{
		Refusals: []tapestry.LimitRefusal{{By: tapestry.ID{0xab}, Limit: "pointers of one server"}}, RetryAfter: 30 * time.Second,
	}}}
	w := httptest.NewRecorder()
	control.Serve(api).ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/v1/publish", strings.NewReader(`{"paths":["/a"]}`)))
	if got := w.Header().Get("Retry-After"); w.Code != http.StatusInsufficientStorage || got != "30" {
		t.Errorf("status %d, Retry-After %q: want 507, 30 (seconds)", w.Code, got)
	}
	if !strings.Contains(w.Body.String(), "by ab000000 (pointers of one server); try again in 30s") || !strings.Contains(w.Body.String(), `"limit"`) {
		t.Errorf("body: %s", w.Body)
	}
}

func TestNoDaemon(t *testing.T) {
	c := control.NewClient(filepath.Join(t.TempDir(), "none"), 0)
	if _, err := c.Status(t.Context(), control.StatusRequest{}); control.CodeOf(err) != control.NoDaemon {
		t.Errorf("%v", err)
	}
}

func TestTimeoutHeader(t *testing.T) {
	f := new(fake)
	earliest := time.Now().Add(time.Hour)
	if _, err := serve(t, f, time.Hour).Locate(t.Context(), control.LocateRequest{}); err != nil {
		t.Fatal(err)
	}
	if latest := time.Now().Add(time.Hour); f.deadline.Before(earliest) || f.deadline.After(latest) {
		t.Errorf("the server's deadline is %v, want %v to %v", f.deadline, earliest, latest)
	}
}

func TestTimeoutFromClient(t *testing.T) {
	c := serve(t, &fake{hang: true}, 20*time.Millisecond)
	if _, err := c.Locate(t.Context(), control.LocateRequest{}); control.CodeOf(err) != control.Timeout {
		t.Errorf("%v", err)
	}
}

func TestTimeoutFromContext(t *testing.T) {
	c := serve(t, &fake{hang: true}, 0)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := c.Locate(ctx, control.LocateRequest{}); control.CodeOf(err) != control.Timeout {
		t.Errorf("%v", err)
	}
}

func TestCancelIsNotTimeout(t *testing.T) {
	c := serve(t, &fake{hang: true}, time.Minute)
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(20*time.Millisecond, cancel)
	if _, err := c.Locate(ctx, control.LocateRequest{}); control.CodeOf(err) != control.Canceled {
		t.Errorf("%v", err)
	}
}

func TestBadRequests(t *testing.T) {
	for name, r := range map[string]*http.Request{
		"no JSON":        httptest.NewRequest("POST", "/v1/locate", strings.NewReader("{")),
		"unknown field":  httptest.NewRequest("POST", "/v1/locate", strings.NewReader(`{"guild": ""}`)),
		"bad GUID":       httptest.NewRequest("POST", "/v1/locate", strings.NewReader(`{"guid": "12"}`)),
		"bad object":     httptest.NewRequest("GET", "/v1/objects/12", nil),
		"huge":           httptest.NewRequest("POST", "/v1/route", strings.NewReader(`{"message":"`+strings.Repeat("x", 2<<20)+`"}`)),
		"bad timeout":    withTimeout("soon"),
		"negative":       withTimeout("-1s"),
		"nothing at all": httptest.NewRequest("POST", "/v1/status", nil),
	} {
		w := httptest.NewRecorder()
		control.Serve(new(fake)).ServeHTTP(w, r)
		if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), `"bad_request"`) {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
	}
}

func withTimeout(text string) *http.Request {
	r := httptest.NewRequest("POST", "/v1/status", strings.NewReader("{}"))
	r.Header.Set("Timeout", text)
	return r
}
