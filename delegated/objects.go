package delegated

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/input"
)

// objects serves /tapestry/v1/objects, which locates, publishes and withdraws objects of any
// application.
type objects struct {
	node *tapestry.Node
	cfg  Config
}

// ObjectsRequest is the body of a request to publish or withdraw objects.
type ObjectsRequest struct {
	App     tapestry.AppID `json:"app"`     // default: tapestry.ProvidersApp
	Objects []string       `json:"objects"` // GUIDs, CIDs or multihashes, at most MaxObjects
}

// ObjectsReply is the result of an ObjectsRequest.
type ObjectsReply struct {
	Done   int       `json:"done"` // number of objects published or withdrawn
	Failed []Failure `json:"failed"`
	More   int       `json:"more"` // number of failures omitted from Failed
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
}

// Replica describes a server of an object, as seen from this node.
type Replica struct {
	ID    tapestry.ID `json:"id"`
	Peer  string      `json:"peer"`
	Addrs []string    `json:"addrs"`
	proximity
}

// write returns a handler that checks the bearer token and then calls do to publish or withdraw the
// requested objects.
func (o *objects) write(do func(context.Context, tapestry.AppID, []tapestry.GUID, tapestry.BulkOption) (ObjectsReply, []tapestry.Failure, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if status, why := o.authorize(r); status != 0 {
			if status == http.StatusUnauthorized {
				w.Header().Set("WWW-Authenticate", "Bearer")
			}
			http.Error(w, why, status)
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

// authorize checks the request's bearer token. It returns status 0 if the request is authorized,
// and otherwise an HTTP status and a message.
func (o *objects) authorize(r *http.Request) (status int, why string) {
	token := o.cfg.CurrentToken()
	if token == "" {
		return http.StatusForbidden, "publishing over HTTP is disabled: no token is configured"
	}
	scheme, presented, _ := strings.Cut(strings.TrimSpace(r.Header.Get("Authorization")), " ")
	// A client that reads the token from a file may include the file's quotes or byte-order mark.
	if !strings.EqualFold(scheme, "Bearer") || !sameToken(presented, token) && !sameToken(input.Unquote(presented), token) {
		return http.StatusUnauthorized, "missing or invalid token: want the header Authorization: Bearer TOKEN"
	}
	return 0, ""
}

// hasToken reports whether a request has a valid bearer token.
func (o *objects) hasToken(r *http.Request) bool {
	if r.Header.Get("Authorization") == "" {
		return false
	}
	status, _ := o.authorize(r)
	return status == 0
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
	switch {
	case len(q.Objects) == 0:
		return q, nil, nil, fmt.Errorf("%w: objects: the list is empty", errRequest)
	case q.App == "":
		q.App = tapestry.ProvidersApp
	}
	names = make(map[tapestry.GUID]string, len(q.Objects))
	for i, name := range q.Objects {
		g, err := tapestry.ParseGUID(name)
		if err != nil {
			return q, nil, nil, fmt.Errorf("%w: objects[%d]: %w", errRequest, i, err)
		}
		if _, duplicate := names[g]; !duplicate {
			guids = append(guids, g)
			names[g] = name
		}
	}
	return q, guids, names, nil
}

func (o *objects) publish(ctx context.Context, app tapestry.AppID, gs []tapestry.GUID, each tapestry.BulkOption) (ObjectsReply, []tapestry.Failure, error) {
	r, err := o.node.PublishObjects(ctx, app, slices.Values(gs), each)
	return ObjectsReply{Done: r.Placed, More: r.More, Cost: r.Cost}, r.Failed, err
}

func (o *objects) withdraw(ctx context.Context, app tapestry.AppID, gs []tapestry.GUID, each tapestry.BulkOption) (ObjectsReply, []tapestry.Failure, error) {
	r, err := o.node.UnpublishObjects(ctx, app, slices.Values(gs), each)
	return ObjectsReply{Done: r.Withdrawn, More: r.More, Cost: r.Cost}, r.Failed, err
}

// A lookup holds the arguments of a request for the servers of an object.
type lookup struct {
	guid tapestry.GUID
	app  tapestry.AppID
	opts []tapestry.LocateOption
}

// parseLookup parses the object in the path, and the query parameters app=NAME, limit=N, zone=LABEL
// and local=true.
func (o *objects) parseLookup(r *http.Request) (q lookup, err error) {
	query := r.URL.Query()
	q.app = tapestry.ProvidersApp
	if query.Has("app") {
		q.app = tapestry.AppID(query.Get("app"))
	}
	if q.guid, err = o.cfg.Names(q.app, r.PathValue("object")); err == nil {
		q.opts, err = locateOptions(query)
	}
	if err != nil {
		return q, fmt.Errorf("%w: %w", errRequest, err)
	}
	return q, nil
}

// locate responds with the servers of an object.
func (o *objects) locate(w http.ResponseWriter, r *http.Request) {
	q, err := o.parseLookup(r)
	if err != nil {
		writeError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), routingTimeout)
	defer cancel()
	reply, v := ReplicasReply{GUID: q.guid, Replicas: []Replica{}}, new(resultInfo)
	for replica, err := range o.node.LocateObject(ctx, q.guid, q.app, q.opts...) {
		if err != nil {
			writeError(w, err)
			return
		}
		v.add(replica.Expires)
		reply.Replicas = append(reply.Replicas, replicaOf(replica))
	}
	w.Header().Set("Cache-Control", cacheControl(time.Until(v.expires)))
	writeJSON(w, reply)
}

func locateOptions(query url.Values) (opts []tapestry.LocateOption, err error) {
	if text := query.Get("limit"); text != "" {
		limit, err := strconv.Atoi(text)
		if err != nil {
			return nil, fmt.Errorf("limit: %q is not a number", text)
		}
		opts = append(opts, tapestry.Limit(limit))
	}
	zone, local := query.Get("zone"), false
	if text := query.Get("local"); text != "" {
		if local, err = strconv.ParseBool(text); err != nil {
			return nil, fmt.Errorf("local: %q: want true or false", text)
		}
	}
	switch {
	case local:
		opts = append(opts, tapestry.LocalOnly(zone))
	case zone != "":
		opts = append(opts, tapestry.Prefer(zone))
	}
	return opts, nil
}

func replicaOf(r tapestry.Replica) Replica {
	to := Replica{ID: r.ID, Peer: r.Peer.ID.String(), Addrs: []string{}, proximity: proximityOf(r)}
	for _, a := range r.Peer.Addrs {
		to.Addrs = append(to.Addrs, a.String())
	}
	return to
}

// writeError writes the error response for err.
func writeError(w http.ResponseWriter, err error) {
	status, retry := statusOf(err)
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		status = http.StatusRequestEntityTooLarge
	case errors.Is(err, httpbody.ErrBusy):
		status, retry, err = http.StatusServiceUnavailable, time.Second, httpbody.ErrBusy
	case errors.Is(err, errRequest) && isTimeout(err):
		status, err = http.StatusRequestTimeout, errSlowBody
	case errors.Is(err, errRequest):
		status = http.StatusBadRequest
	}
	setRetryAfter(w.Header(), retry)
	w.Header().Set("Cache-Control", "no-store")
	writeText(w, publicError(err).Error(), status)
}

func writeJSON(w http.ResponseWriter, a any) {
	w.Header().Set("Content-Type", "application/json")
	// Encode fails only if the client has disconnected, so the error is ignored.
	_ = json.NewEncoder(w).Encode(a)
}
