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

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/feature/providers"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
)

// A lookup holds the arguments of a request for the servers of an object.
type lookup struct {
	object
	text      string // the object as the client has written it
	app       tapestry.AppID
	opts      []tapestry.LocateOption
	goal      providers.Goal
	hasOrigin bool // the client has another source than the stores
}

// parseLookup parses the object in the path, and the query parameters app=NAME, limit=N,
// zone=LABEL, local=true, within=RTT and paths=true.
func (o *objects) parseLookup(r *http.Request) (q lookup, err error) {
	query := r.URL.Query()
	q.text, q.app, q.goal = r.PathValue("object"), appOf(query), goalOf(query)
	names, err := o.namingIn(query, q.app)
	if err != nil {
		return q, err
	}
	if q.object, err = names.parse(q.text); err != nil {
		return q, badRequest(err)
	}
	q.opts, err = locateOptions(query)
	return q, err
}

// goalOf makes a lookup wait for distant stores only if its client asks for a number of servers.
func goalOf(query url.Values) providers.Goal {
	if query.Get("limit") != "" {
		return providers.EveryStore
	}
	return providers.NearStores
}

const incompleteText = "some stores are distant or have not responded; a lookup with limit=N waits for distant ones"

var pathWithBase64 = regexp.MustCompile(`^(/tapestry/v1/(?:objects|nearest)/)(sha256-[A-Za-z0-9+/]{43}=?)(/watch)?$`)

// withEscapedHashes escapes the slashes of a hash in base64. The path would otherwise be unknown.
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
	ctx, cancel := context.WithTimeout(providers.WithGoal(r.Context(), q.goal), routingTimeout)
	defer cancel()
	reply, v := ReplicasReply{GUID: q.guid, Replicas: []Replica{}}, new(resultInfo)
	for replica, err := range o.node.LocateObject(ctx, q.guid, q.app, q.opts...) {
		if errors.Is(err, tapestry.ErrIncomplete) {
			reply.Incomplete = incompleteText
			break
		}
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

func locateOptions(query url.Values) (opts []tapestry.LocateOption, err error) {
	if text := query.Get("limit"); text != "" {
		limit, err := strconv.Atoi(text)
		if err != nil {
			return nil, fmt.Errorf("%w: limit: %q is not a number", errRequest, text)
		}
		opts = append(opts, tapestry.Limit(limit))
	}
	if text := query.Get("within"); text != "" {
		rtt, err := time.ParseDuration(text)
		if err != nil {
			return nil, fmt.Errorf("%w: within: %q: want a round-trip time with a unit, such as 10ms", errRequest, text)
		}
		opts = append(opts, tapestry.Within(rtt))
	}
	local, err := boolIn(query, "local")
	switch zone := query.Get("zone"); {
	case err != nil:
		return nil, err
	case local:
		opts = append(opts, tapestry.LocalOnly(zone))
	case zone != "":
		opts = append(opts, tapestry.Prefer(zone))
	}
	return opts, nil
}

// peerTexts holds the IDs of recent servers in base 58, which is slow to compute.
var peerTexts = lru.MustNew[peer.ID, string](256)

func textOf(p peer.ID) string {
	text, ok := peerTexts.Peek(p)
	if !ok {
		text = p.String()
		peerTexts.Add(p, text)
	}
	return text
}

func (q lookup) replicaOf(r tapestry.Replica) Replica {
	to := Replica{ID: r.ID, Peer: textOf(r.Peer.ID), Addrs: []string{}, proximity: proximityOf(r)}
	if r.URL != "" {
		to.URL = stores.Expand(r.URL, q.name)
	}
	for _, a := range r.Peer.Addrs {
		to.Addrs = append(to.Addrs, a.String())
	}
	return to
}
