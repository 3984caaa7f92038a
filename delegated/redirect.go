package delegated

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/providers"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
)

const (
	// maxCandidates is the number of servers among which a redirect first looks for a store.
	maxCandidates = 16
	// pathsPrefix, followed by an application, is the base URL for that application's clients.
	pathsPrefix    = "/tapestry/v1/paths/"
	pathsPattern   = "GET " + pathsPrefix + "{app}/{path}"
	nearestPattern = "GET /tapestry/v1/nearest/{object}"
	// pathTimeout bounds the lookup of a path, whose client has other sources.
	pathTimeout = 3 * time.Second
	// headerReason says why a request for a path is not redirected to a store.
	headerReason = "Tapestry-Reason"
)

// A reason is a value of headerReason.
type reason string

const (
	reasonAbsent      reason = "absent"      // no healthy store has the object
	reasonUnreachable reason = "unreachable" // its last holder does not respond
	reasonNotNearby   reason = "not-nearby"  // none was found within the requested RTT
	reasonBusy        reason = "busy"
	reasonUnknown     reason = "unknown"
)

func reasonOf(err error) reason {
	switch {
	case errors.As(err, new(*tapestry.SilentError)), errors.Is(err, providers.ErrUnreachable):
		return reasonUnreachable
	case errors.Is(err, tapestry.ErrUnknown):
		return reasonUnknown
	case errors.Is(err, tapestry.ErrNotFound):
		return reasonAbsent
	case errors.Is(err, tapestry.ErrNotNearby):
		return reasonNotNearby
	case errors.Is(err, tapestry.ErrBusy):
		return reasonBusy
	}
	return reasonUnknown
}

// nearestStore returns one of the nearest healthy stores that have an object.
func (o *objects) nearestStore(ctx context.Context, q lookup, timeout time.Duration) (store tapestry.Replica, err error) {
	ctx, cancel := context.WithTimeout(providers.ForRedirect(ctx, providers.Redirect{Name: q.name, HasOrigin: q.hasOrigin}), timeout)
	defer cancel()
	for store, err = range o.node.LocateObject(ctx, q.guid, q.app, append(q.opts, tapestry.Limit(maxCandidates))...) {
		break
	}
	return store, err
}

func redirectTo(w http.ResponseWriter, base string, o object) {
	w.Header().Set("Location", stores.Locator(base, o.name))
	w.WriteHeader(http.StatusFound)
}

// redirect serves /tapestry/v1/nearest/{object}.
func (o *objects) redirect(w http.ResponseWriter, r *http.Request) {
	noStore(w)
	q, err := o.parseLookup(r)
	if err != nil {
		writeError(w, err)
		return
	}
	store, err := o.nearestStore(r.Context(), q, routingTimeout)
	if silent, ok := errors.AsType[*tapestry.SilentError](err); ok && !silent.Unsure {
		writeText(w, err.Error(), http.StatusNotFound)
		return
	}
	if err != nil {
		writeError(w, err)
		return
	}
	if store.ID != o.node.ID() && o.hasToken(r) {
		token := o.cfg.CurrentToken()
		stack.Of(o.node).Stores.ReportExposedToken(store.URL, func() bool { return o.cfg.CurrentToken() == token })
	}
	redirectTo(w, store.URL, q.object)
}

// A pathRequest holds the parts of a request for a path that its route does not show.
type pathRequest struct {
	escaped string // the path after the base URL, as the client has written it
	within  string // from a segment "within=RTT" before the application; the query is the origin's
}

type pathRequestKey struct{}

// withOpaquePaths turns the path after a base URL into one segment. A ServeMux would otherwise
// resolve "..", and redirect the client to another route.
func withOpaquePaths(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rest, ok := strings.CutPrefix(r.URL.EscapedPath(), pathsPrefix); ok {
			var within string
			if option, ok := strings.CutPrefix(rest, "within="); ok {
				within, rest, _ = strings.Cut(option, "/")
			}
			app, path, _ := strings.Cut(rest, "/")
			r = r.Clone(context.WithValue(r.Context(), pathRequestKey{}, pathRequest{path, within}))
			r.URL.RawPath = pathsPrefix + app + "/" + strings.ReplaceAll(stores.PathPrefix+path, "/", "%2F")
			r.URL.Path, _ = url.PathUnescape(r.URL.RawPath) // EscapedPath is always valid.
		}
		h.ServeHTTP(w, r)
	})
}

// servePath returns a handler for pathsPattern. To its clients any other error than 404 is fatal,
// so it sends them to their next source whatever has made find fail.
func (o *objects) servePath(find func(context.Context, lookup, time.Duration) (tapestry.Replica, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		noStore(w)
		if o.hasToken(r) {
			writeError(w, fmt.Errorf("%w: omit the token, because clients pass it on to the store after a redirect", errRequest))
			return
		}
		path, err := stores.ParsePath(r.PathValue("path"))
		if err != nil {
			writeError(w, badRequest(err))
			return
		}
		q := lookup{object: object{string(path), path.GUID()}, app: tapestry.AppID(r.PathValue("app"))}
		q.hasOrigin = o.cfg.Origins[q.app] != ""
		request, _ := r.Context().Value(pathRequestKey{}).(pathRequest)
		q.opts, err = locateOptions(url.Values{"within": {request.within}})
		if err != nil {
			writeError(w, err)
			return
		}
		store, err := find(r.Context(), q, pathTimeout)
		if err == nil {
			redirectTo(w, store.URL, q.object)
			return
		}
		if errors.Is(err, tapestry.ErrOption) {
			writeError(w, err)
			return
		}
		w.Header().Set(headerReason, string(reasonOf(err)))
		if origin := o.cfg.Origins[q.app]; origin != "" {
			w.Header().Set("Location", stores.AtOrigin(origin, request.escaped, r.URL.RawQuery))
			w.WriteHeader(http.StatusFound)
			return
		}
		writeText(w, fmt.Sprintf("no store of the application %q offers %q: %v", q.app, path, publicError(err)), http.StatusNotFound)
	}
}

// whenBusy returns the routes that have an answer beyond the limit on concurrent requests.
func (o *objects) whenBusy() *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle(pathsPattern, o.servePath(func(context.Context, lookup, time.Duration) (tapestry.Replica, error) {
		return tapestry.Replica{}, fmt.Errorf("%w: too many concurrent requests", tapestry.ErrBusy)
	}))
	return mux
}
