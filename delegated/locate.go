package delegated

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/service/stores"
)

// A lookup holds the arguments of a request for the servers of an object.
type lookup struct {
	name string // of the object, as the client has written it
	guid tapestry.GUID
	app  tapestry.AppID
	opts []tapestry.LocateOption
}

// parseLookup parses the object in the path, and the query parameters app=NAME, limit=N, zone=LABEL
// and local=true.
func (o *objects) parseLookup(r *http.Request) (q lookup, err error) {
	query := r.URL.Query()
	q.name, q.app = r.PathValue("object"), appOf(query)
	if q.guid, err = o.cfg.Names(q.app, q.name); err == nil {
		q.opts, err = locateOptions(query)
	}
	if err != nil {
		return q, fmt.Errorf("%w: %w", errRequest, err)
	}
	return q, nil
}

var pathWithBase64 = regexp.MustCompile(`^(/tapestry/v1/(?:objects|nearest)/)(sha256-[A-Za-z0-9+/]{43}=?)(/watch)?$`)

// withEscapedHashes escapes the slashes of a hash in base64. The path would otherwise be unknown,
// and its status 404 be taken for an absent object.
func withEscapedHashes(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/sha256-") {
			if m := pathWithBase64.FindStringSubmatch(r.URL.Path); m != nil {
				r = r.Clone(r.Context())
				r.URL.RawPath = m[1] + url.PathEscape(m[2]) + m[3]
			}
		}
		h.ServeHTTP(w, r)
	})
}

func appOf(query url.Values) tapestry.AppID {
	if query.Has("app") {
		return tapestry.AppID(query.Get("app"))
	}
	return tapestry.ProvidersApp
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
		v.add(validUntil(replica))
		reply.Replicas = append(reply.Replicas, q.replicaOf(replica))
	}
	w.Header().Set("Cache-Control", cacheControl(time.Until(v.expires)))
	writeJSON(w, reply)
}

// validUntil returns how long a replica may be cached. A store may fail its check at any time.
func validUntil(r tapestry.Replica) time.Time {
	if r.URL != "" {
		return time.Time{}
	}
	return r.Expires
}

// maxCandidates is the number of servers among which a redirect looks for a store.
const maxCandidates = 16

// redirect sends the client to the object at its nearest store.
func (o *objects) redirect(w http.ResponseWriter, r *http.Request) {
	q, err := o.parseLookup(r)
	if err != nil {
		writeError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), routingTimeout)
	defer cancel()
	store, err := o.firstStore(ctx, q, tapestry.Limit(maxCandidates))
	if err == errNoURL { // Other servers may have crowded out a store, or it may not have answered.
		store, err = o.firstStore(ctx, q, tapestry.All())
	}
	if err != nil {
		writeError(w, err)
		return
	}
	w.Header().Set("Location", stores.Locator(store, q.name))
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusFound)
}

var errNoURL = fmt.Errorf("%w in a store: its servers have no URL", tapestry.ErrNotFound)

// firstStore returns the first URL that a lookup finds.
func (o *objects) firstStore(ctx context.Context, q lookup, limit tapestry.LocateOption) (string, error) {
	for replica, err := range o.node.LocateObject(ctx, q.guid, q.app, append(q.opts, limit)...) {
		if errors.Is(err, tapestry.ErrIncomplete) {
			return "", fmt.Errorf("%w: %w", tapestry.ErrUnknown, err)
		}
		if err != nil || replica.URL != "" {
			return replica.URL, err
		}
	}
	return "", errNoURL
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

func (q lookup) replicaOf(r tapestry.Replica) Replica {
	to := Replica{ID: r.ID, Peer: r.Peer.ID.String(), Addrs: []string{}, proximity: proximityOf(r)}
	if r.URL != "" {
		to.URL = stores.Expand(r.URL, q.name)
	}
	for _, a := range r.Peer.Addrs {
		to.Addrs = append(to.Addrs, a.String())
	}
	return to
}
