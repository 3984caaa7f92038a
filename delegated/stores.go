package delegated

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
)

const (
	defaultPage = 1000
	maxPage     = MaxObjects
	// maxReplacements bounds the lists that are in memory at the same time.
	maxReplacements = 4
	// replacePattern is the only route whose body has no limit on its size.
	replacePattern = "PUT /tapestry/v1/stores/{name}/objects"
)

// storeAPI serves /tapestry/v1/stores. All its routes need the token.
type storeAPI struct {
	*objects
	service      *stores.Service
	replacements chan struct{}
}

func (o *objects) handleStores(mux *http.ServeMux) {
	s := &storeAPI{o, stack.Of(o.node).Stores, make(chan struct{}, maxReplacements)}
	for pattern, handle := range map[string]storeHandler{ // unordered: the patterns are distinct
		"GET /tapestry/v1/stores":                          s.list,
		"GET /tapestry/v1/stores/{name}":                   s.describe,
		"PUT /tapestry/v1/stores/{name}":                   s.register,
		"DELETE /tapestry/v1/stores/{name}":                s.remove,
		"GET /tapestry/v1/stores/{name}/objects":           s.page,
		"POST /tapestry/v1/stores/{name}/objects":          s.update(s.service.Add),
		"POST /tapestry/v1/stores/{name}/objects/withdraw": s.update(s.service.Withdraw),
		replacePattern: s.replace,
	} {
		mux.HandleFunc(pattern, s.serve(handle))
	}
}

// A storeHandler returns the JSON reply to a request about the named store.
type storeHandler func(w http.ResponseWriter, r *http.Request, name string) (reply any, _ error)

func (s *storeAPI) serve(handle storeHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !s.admit(w, r) {
			return
		}
		out := http.NewResponseController(w)
		_ = out.SetWriteDeadline(time.Time{}) // A large set takes its time. Some writers have no deadlines.
		reply, err := handle(w, r, r.PathValue("name"))
		_ = out.SetWriteDeadline(time.Now().Add(writeTimeout))
		if err != nil {
			writeError(w, err)
			return
		}
		noStore(w)
		if c, ok := reply.(changeReply); ok && c.Pending != "" {
			w.Header().Set("Content-Type", typeJSON)
			w.WriteHeader(http.StatusAccepted)
		}
		writeJSON(w, reply)
	}
}

func (s *storeAPI) list(http.ResponseWriter, *http.Request, string) (any, error) {
	return map[string]any{"stores": s.service.Statuses()}, nil
}

func (s *storeAPI) describe(_ http.ResponseWriter, _ *http.Request, name string) (any, error) {
	return s.service.Status(name)
}

func (s *storeAPI) register(_ http.ResponseWriter, r *http.Request, name string) (any, error) {
	var spec stores.Spec
	if err := readJSON(r, &spec, 16, true); err != nil {
		return nil, fmt.Errorf("%w: want {\"url\": \"http://HOST:PORT/%s\"}", err, stores.Placeholder)
	}
	if slices.Contains(s.cfg.Except, tapestry.AppID(spec.App)) {
		return nil, fmt.Errorf("%w: app: %s is reserved", errRequest, spec.App)
	}
	return s.service.Register(r.Context(), name, spec)
}

// changeReply is the result of a request that has changed a store's set.
type changeReply struct {
	stores.Change
	Pending string `json:"pending,omitempty"` // the public text of Change.Pending
	skippedLines
}

func replyTo(c stores.Change, err error) (changeReply, error) {
	reply := changeReply{Change: c}
	if c.Pending != nil {
		reply.Pending = publicError(c.Pending).Error()
	}
	return reply, err
}

func (s *storeAPI) remove(_ http.ResponseWriter, r *http.Request, name string) (any, error) {
	return replyTo(s.service.Delete(r.Context(), name))
}

func (s *storeAPI) update(apply func(context.Context, string, []tapestry.GUID) (stores.Change, error)) storeHandler {
	return func(_ http.ResponseWriter, r *http.Request, name string) (any, error) {
		var q struct {
			Objects []string `json:"objects"`
		}
		if err := readJSON(r, &q, MaxObjects, true); err != nil {
			return nil, fmt.Errorf("%w: want {\"objects\": [\"…\", \"…\"]}", err)
		}
		all, err := parseObjects(r, q.Objects)
		if err != nil {
			return nil, err
		}
		var sampler stores.Sampler
		defer s.service.Remember(name, &sampler)
		guids := make([]tapestry.GUID, len(all))
		for i, o := range all {
			guids[i] = o.guid
			sampler.Add(o.guid, o.name)
		}
		return replyTo(apply(r.Context(), name, guids))
	}
}

func (s *storeAPI) page(_ http.ResponseWriter, r *http.Request, name string) (_ any, err error) {
	var from tapestry.GUID
	query, limit := r.URL.Query(), defaultPage
	if text := query.Get("from"); text != "" {
		if from, err = tapestry.ParseGUID(text); err != nil {
			return nil, fmt.Errorf("%w: from: %w", errRequest, err)
		}
	}
	if text := query.Get("limit"); text != "" {
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 || limit > maxPage {
			return nil, fmt.Errorf("%w: limit: want 1 to %d", errRequest, maxPage)
		}
	}
	guids, err := s.service.List(name, from, limit+1)
	reply := struct {
		Objects []tapestry.GUID `json:"objects"`
		Next    *tapestry.GUID  `json:"next,omitempty"`
	}{Objects: append([]tapestry.GUID{}, guids[:min(len(guids), limit)]...)}
	if len(guids) > limit {
		reply.Next = &guids[limit]
	}
	return reply, err
}

func (s *storeAPI) replace(w http.ResponseWriter, r *http.Request, name string) (any, error) {
	allowEmpty, err := boolIn(r.URL.Query(), "allow-empty")
	if err != nil {
		return nil, err
	}
	select {
	case s.replacements <- struct{}{}:
		defer func() { <-s.replacements }()
	default:
		return nil, httpbody.ErrBusy
	}
	names, err := namingOf(r.URL.Query(), tapestry.ParseGUID)
	if err != nil {
		return nil, err
	}
	var sampler stores.Sampler
	defer s.service.Remember(name, &sampler)
	var skipped skippedLines
	reply, err := replyTo(s.service.Replace(r.Context(), name, names.lines(httpbody.Stream(w, r), allowEmpty, &sampler, &skipped)))
	reply.skippedLines = skipped
	return reply, err
}
