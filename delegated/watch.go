package delegated

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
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
	// keepAliveInterval is well below the idle timeouts of common proxies and load balancers.
	keepAliveInterval = 15 * time.Second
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
	out, started := &lineWriter{w: w}, false
	keepAlive := job.NewGroup()
	keepAlive.Go(func() {
		for job.Sleep(keepAlive.Context(), keepAliveInterval) {
			if out.write(nil) != nil {
				cancel()
			}
		}
	})
	defer out.finish()
	defer keepAlive.Stop()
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
		if !started {
			w.Header().Set("Content-Type", typeNDJSON)
			noStore(w)
		}
		started, last = true, replicas
		for _, replica := range replicas {
			reply.Replicas = append(reply.Replicas, q.replicaOf(replica))
		}
		line, _ := json.Marshal(reply) // cannot fail
		if out.write(append(line, '\n')) != nil || r.Method == http.MethodHead {
			return
		}
	}
}

// A lineWriter writes the lines of a watch, and keep-alives between them. A keep-alive is a space
// that begins the next line, because an empty line would fail the clients that parse each line.
type lineWriter struct {
	w http.ResponseWriter

	mu     sync.Mutex
	last   []byte // the latest line
	padded bool   // a keep-alive has followed it
}

// write sends a line or, if that is nil and not the first, a keep-alive.
func (l *lineWriter) write(line []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case line != nil:
		l.last, l.padded = line, false
	case l.last == nil:
		return nil
	default:
		line, l.padded = []byte(" "), true
	}
	out := http.NewResponseController(l.w)
	_ = out.SetWriteDeadline(time.Now().Add(writeTimeout)) // Some writers have no deadlines.
	if _, err := l.w.Write(line); err != nil {
		return err
	}
	return out.Flush()
}

// finish completes a line that keep-alives have begun, with the latest list. No write may be
// running.
func (l *lineWriter) finish() {
	if l.padded {
		_ = l.write(l.last) // The client may have gone.
	}
}

// parseWatch is parseLookup with the further parameter of a watch.
func (s *watches) parseWatch(r *http.Request) (q lookup, incomplete bool, err error) {
	if q, err = s.parseLookup(r); err != nil {
		return q, false, err
	}
	incomplete, err = boolIn(r.URL.Query(), "incomplete")
	if incomplete {
		q.opts = append(q.opts, tapestry.ReportIncomplete())
	}
	return q, incomplete, err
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
