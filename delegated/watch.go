package delegated

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// maxWatches bounds the concurrent watches. They share a quota with those of package service.
	maxWatches = 256
	// watchTimeout ends a watch, so that a client that has vanished frees its slot.
	watchTimeout = 10 * time.Minute
)

// watches serves /tapestry/v1/objects/{object}/watch.
type watches struct {
	*objects
	slots chan struct{}

	mu        sync.Mutex
	shutdowns map[*http.Server]context.Context
}

func newWatches(o *objects) *watches {
	// Watches are long-lived, so they may take only some of the request slots.
	slots := make(chan struct{}, max(1, min(maxWatches, o.cfg.Requests/4)))
	return &watches{objects: o, slots: slots, shutdowns: map[*http.Server]context.Context{}}
}

// ServeHTTP streams a ReplicasReply for each change of an object's servers. It takes the parameters
// of objects.locate. A failed lookup is the response if it comes first, and is otherwise skipped.
// With incomplete=true, it repeats the last list with the reason.
func (s *watches) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q, reportsIncomplete, err := s.parseWatch(r)
	if err != nil {
		writeError(w, err)
		return
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		rejectTemporarily(w, r, http.StatusServiceUnavailable, fmt.Sprintf("too many concurrent watches (limit %d)", cap(s.slots)))
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), watchTimeout)
	defer cancel()
	defer context.AfterFunc(s.shutdownOf(r), cancel)()
	out, started := http.NewResponseController(w), false
	extend := func() { _ = out.SetWriteDeadline(time.Now().Add(writeTimeout)) } // Some writers have no deadlines.
	defer extend()
	var last []tapestry.Replica
	for replicas, err := range s.node.WatchObject(job.AsInternal(ctx), q.guid, q.app, q.opts...) {
		reply := ReplicasReply{GUID: q.guid, Replicas: []Replica{}}
		if errors.Is(err, tapestry.ErrIncomplete) {
			reply.Incomplete, err = err.Error(), nil
		} else if err != nil && started && reportsIncomplete {
			replicas, reply.Incomplete, err = last, err.Error(), nil
		}
		if err != nil && !started {
			writeError(w, err)
			return
		}
		if err != nil {
			continue
		}
		started, last = true, replicas
		w.Header().Set("Content-Type", typeNDJSON)
		w.Header().Set("Cache-Control", "no-store")
		for _, replica := range replicas {
			reply.Replicas = append(reply.Replicas, q.replicaOf(replica))
		}
		extend()
		if json.NewEncoder(w).Encode(reply) != nil || out.Flush() != nil || r.Method == http.MethodHead {
			return
		}
	}
}

// parseWatch is parseLookup with the further parameter of a watch.
func (s *watches) parseWatch(r *http.Request) (q lookup, incomplete bool, err error) {
	q, err = s.parseLookup(r)
	text := r.URL.Query().Get("incomplete")
	if err != nil || text == "" {
		return q, false, err
	}
	incomplete, err = strconv.ParseBool(text)
	if err != nil {
		return q, false, fmt.Errorf("%w: incomplete: %q: want true or false", errRequest, text)
	}
	if incomplete {
		q.opts = append(q.opts, tapestry.ReportIncomplete())
	}
	return q, incomplete, nil
}

// shutdownOf returns a context that is canceled when the server of r shuts down. The server would
// otherwise wait for the watches.
func (s *watches) shutdownOf(r *http.Request) context.Context {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return context.Background()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shutdowns[server] == nil {
		ctx, cancel := context.WithCancel(context.Background())
		server.RegisterOnShutdown(cancel)
		s.shutdowns[server] = ctx
	}
	return s.shutdowns[server]
}
