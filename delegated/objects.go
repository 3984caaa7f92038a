package delegated

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
)

// objects serves /tapestry/v1/objects, which locates, publishes and withdraws objects of any
// application.
type objects struct {
	node *tapestry.Node
	cfg  Config
}

// ObjectsRequest is the body of a request to publish or withdraw objects.
type ObjectsRequest struct {
	App     tapestry.AppID `json:"app"`     // default: the URL's ?app=, or else tapestry.ProvidersApp
	Objects []string       `json:"objects"` // as for tapestry.ParseGUID, or "./PATH"; at most MaxObjects
}

// ObjectsReply is the result of an ObjectsRequest.
type ObjectsReply struct {
	Done   int       `json:"done"` // number of objects published or withdrawn
	Failed []Failure `json:"failed"`
	More   int       `json:"more"` // number of failures omitted from Failed
	// Missing is the number of objects in Done that were to be withdrawn, but were not published.
	Missing int `json:"missing,omitempty"`
	tapestry.Cost
}

// Failure reports why an object could not be published or withdrawn.
type Failure struct {
	Object string `json:"object"`
	Reason string `json:"reason"`
}

// ReplicasReply lists the servers of an object, nearest first.
type ReplicasReply struct {
	GUID     tapestry.GUID `json:"guid"`
	Replicas []Replica     `json:"replicas"`
	// Incomplete says why a lookup without a limit has omitted stores, if it has. In a watch with
	// incomplete=true, it says why the list may lack servers.
	Incomplete string `json:"incomplete,omitempty"`
}

// Replica describes a server of an object, as seen from this node.
type Replica struct {
	ID    tapestry.ID `json:"id"`
	Peer  string      `json:"peer"`
	Addrs []string    `json:"addrs"`
	URL   string      `json:"url,omitempty"` // set if the server is a content store
	proximity
}

// write returns a handler that checks the bearer token and then calls do to publish or withdraw the
// requested objects.
func (o *objects) write(do func(context.Context, tapestry.AppID, []tapestry.GUID, tapestry.BulkOption) (ObjectsReply, []tapestry.Failure, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !o.admit(w, r) {
			return
		}
		deadline := time.Now().Add(publishTimeout)
		ctx, cancel := context.WithDeadline(r.Context(), deadline)
		defer cancel()
		// Extend the server's write timeout, which is too short for a bulk operation. The error is
		// ignored because some writers do not support deadlines.
		_ = http.NewResponseController(w).SetWriteDeadline(deadline.Add(writeTimeout))
		q, guids, names, err := readObjects(r)
		if err != nil {
			writeError(w, err)
			return
		}
		if slices.Contains(o.cfg.Except, q.App) {
			http.Error(w, fmt.Sprintf("objects of application %s cannot be published over HTTP", q.App), http.StatusForbidden)
			return
		}
		tried := make(map[tapestry.GUID]bool, len(guids))
		reply, failed, err := do(ctx, q.App, guids, tapestry.OnEach(func(g tapestry.GUID, _ error) { tried[g] = true }))
		if err != nil && reply.Done == 0 {
			writeError(w, err)
			return
		}
		writeJSON(w, reply.withFailures(append(failed, untried(guids, tried, err)...), names))
	}
}

// untried returns a failure for each object that was not attempted because err aborted the
// operation.
func untried(guids []tapestry.GUID, tried map[tapestry.GUID]bool, err error) (failed []tapestry.Failure) {
	for _, g := range guids {
		if err != nil && !tried[g] {
			failed = append(failed, tapestry.Failure{GUID: g, Reason: err.Error(), Err: err})
		}
	}
	return failed
}

// withFailures returns r with the failures added, each under the object name from the request. It
// lists at most tapestry.MaxFailures and counts the rest in More.
func (r ObjectsReply) withFailures(failed []tapestry.Failure, names map[tapestry.GUID]string) ObjectsReply {
	listed := min(len(failed), tapestry.MaxFailures)
	r.Failed, r.More = []Failure{}, r.More+len(failed)-listed
	for _, f := range failed[:listed] {
		if f.Err != nil {
			f.Reason = publicError(f.Err).Error()
		}
		r.Failed = append(r.Failed, Failure{names[f.GUID], f.Reason})
	}
	return r
}

// admit reports whether a request has the token. If not, it writes the response.
func (o *objects) admit(w http.ResponseWriter, r *http.Request) bool {
	switch token := o.cfg.CurrentToken(); {
	case token == "":
		http.Error(w, "publishing over HTTP is disabled: no token is configured", http.StatusForbidden)
	case presents(r, token):
		return true
	default:
		w.Header().Set("WWW-Authenticate", "Bearer")
		http.Error(w, "missing or invalid token: want the header Authorization: Bearer TOKEN", http.StatusUnauthorized)
	}
	return false
}

// hasToken reports whether a request has a valid bearer token.
func (o *objects) hasToken(r *http.Request) bool {
	return r.Header.Get("Authorization") != "" && presents(r, o.cfg.CurrentToken())
}

// presents reports whether token is the bearer token of r. An empty one never is.
func presents(r *http.Request, token string) bool {
	presented, ok := bearerOf(r)
	// A client that reads the token from a file may include the file's quotes or byte-order mark.
	return ok && token != "" && (sameToken(presented, token) || sameToken(input.Unquote(presented), token))
}

// bearerOf returns the credentials of r, and whether their scheme is Bearer.
func bearerOf(r *http.Request) (string, bool) {
	scheme, token, _ := strings.Cut(strings.TrimSpace(r.Header.Get("Authorization")), " ")
	return token, strings.EqualFold(scheme, "Bearer")
}

// sameToken compares two tokens in constant time, to prevent timing attacks.
func sameToken(presented, token string) bool {
	have, want := sha256.Sum256([]byte(presented)), sha256.Sum256([]byte(token))
	return subtle.ConstantTimeCompare(have[:], want[:]) == 1
}

// errRequest marks the errors of invalid requests.
var errRequest = errors.New("request")

var errSlowBody = errors.New("timed out reading the request body")

func readObjects(r *http.Request) (q ObjectsRequest, guids []tapestry.GUID, names map[tapestry.GUID]string, err error) {
	if err := readJSON(r, &q, MaxObjects, true); err != nil {
		return q, nil, nil, fmt.Errorf("%w: want {\"objects\": [\"…\", \"…\"]}", err)
	}
	if len(q.Objects) == 0 {
		return q, nil, nil, fmt.Errorf("%w: objects: the list is empty", errRequest)
	}
	if q.App, err = appIn(r.URL.Query(), q.App); err != nil {
		return q, nil, nil, err
	}
	all, err := parseObjects(r, q.Objects)
	names = make(map[tapestry.GUID]string, len(all))
	for i, o := range all {
		if _, duplicate := names[o.guid]; !duplicate {
			guids = append(guids, o.guid)
			names[o.guid] = q.Objects[i]
		}
	}
	return q, guids, names, err
}

// parseObjects parses the names that r publishes or withdraws.
func parseObjects(r *http.Request, names []string) ([]object, error) {
	n, err := namingOf(r.URL.Query(), tapestry.ParseGUID)
	if err != nil {
		return nil, err
	}
	return n.parseAll(names)
}

func (o *objects) publish(ctx context.Context, app tapestry.AppID, gs []tapestry.GUID, each tapestry.BulkOption) (ObjectsReply, []tapestry.Failure, error) {
	r, err := o.node.PublishObjects(ctx, app, slices.Values(gs), each)
	return ObjectsReply{Done: r.Placed, More: r.More, Cost: r.Cost}, r.Failed, err
}

func (o *objects) withdraw(ctx context.Context, app tapestry.AppID, gs []tapestry.GUID, each tapestry.BulkOption) (ObjectsReply, []tapestry.Failure, error) {
	missing := stack.Of(o.node).Stores.CountUnpublished(ctx, string(app), gs)
	r, err := o.node.UnpublishObjects(ctx, app, slices.Values(gs), each)
	return ObjectsReply{Done: r.Withdrawn, Missing: min(missing, r.Withdrawn), More: r.More, Cost: r.Cost}, r.Failed, err
}

// writeError writes the error response for err.
func writeError(w http.ResponseWriter, err error) {
	status, retry := statusOf(err)
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		status = http.StatusRequestEntityTooLarge
	case errors.Is(err, httpbody.ErrBusy):
		status, retry, err = http.StatusServiceUnavailable, time.Second, httpbody.ErrBusy
	case errors.Is(err, errRequest) && isTimeout(err):
		status, err = http.StatusRequestTimeout, errSlowBody
	case errors.Is(err, errRequest):
		status = http.StatusBadRequest
	}
	setRetryAfter(w.Header(), retry)
	noStore(w)
	writeText(w, publicError(err).Error(), status)
}

func writeJSON(w http.ResponseWriter, a any) {
	w.Header().Set("Content-Type", typeJSON)
	// Encode fails only if the client has disconnected, so the error is ignored.
	_ = json.NewEncoder(w).Encode(a)
}
