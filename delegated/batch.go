package delegated

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/httpbody"
	"github.com/tapestry-dolr/tapestry/internal/feature/providers"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

const (
	// maxBatch is the number of objects in one batch lookup.
	maxBatch = 10_000
	// batchLookups is the number of concurrent lookups of all batches of one class of clients. It
	// leaves most of the node's capacity to single requests.
	batchLookups = 256
	// flushDelay is how long a result may wait for others, so that they share one write.
	flushDelay = 100 * time.Millisecond
	// minWorkers is the number of concurrent lookups of one batch among many.
	minWorkers = 8
	// maxAnonymousBatches bounds the batches without the token, which may take minutes.
	maxAnonymousBatches = 4
)

// batches serves /tapestry/v1/objects/locate.
type batches struct {
	*objects
	anonymous, authenticated chan struct{} // one element per lookup in progress
	anonymousBatches         chan struct{}
	running                  atomic.Int32
}

func newBatches(o *objects) *batches {
	return &batches{
		objects: o, anonymous: make(chan struct{}, batchLookups), authenticated: make(chan struct{}, batchLookups),
		anonymousBatches: make(chan struct{}, maxAnonymousBatches),
	}
}

// batchResult is one line of the response.
type batchResult struct {
	Object string `json:"object"` // as in the request
	Result string `json:"result"` // found, absent or unknown
	ReplicasReply
	Reason string `json:"reason,omitempty"` // why the result is unknown
}

// ServeHTTP streams one result per object, in the order in which the lookups end.
func (b *batches) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	lookups, err := b.parse(r)
	if err != nil {
		writeError(w, err)
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	slots := b.authenticated
	if !b.hasToken(r) {
		slots = b.anonymous
		select {
		case b.anonymousBatches <- struct{}{}:
			defer func() { <-b.anonymousBatches }()
		default:
			writeError(w, httpbody.ErrBusy)
			return
		}
	}
	// Idle workers would only add stacks for the garbage collector to scan.
	share := max(batchLookups/int(b.running.Add(1)), minWorkers)
	defer b.running.Add(-1)
	results := make(chan batchResult, share)
	go func() {
		defer close(results)
		var next atomic.Int64
		var workers sync.WaitGroup
		for range min(len(lookups), share) {
			workers.Go(func() {
				for i := next.Add(1) - 1; i < int64(len(lookups)) && ctx.Err() == nil; i = next.Add(1) - 1 {
					results <- b.lookUp(ctx, lookups[i], slots)
				}
			})
		}
		workers.Wait()
	}()

	if writeResults(w, results) != nil {
		cancel()
		for range results { // The workers are ending.
		}
	}
}

// writeResults streams results until the channel is closed or a write fails.
func writeResults(w http.ResponseWriter, results <-chan batchResult) error {
	w.Header().Set("Content-Type", typeNDJSON)
	noStore(w)
	out, buffered := http.NewResponseController(w), bufio.NewWriterSize(w, 32<<10)
	lines := json.NewEncoder(buffered)
	var due <-chan time.Time // nil while nothing is buffered
	for {
		select {
		case result, more := <-results:
			if !more {
				return buffered.Flush()
			}
			if due == nil {
				due = time.After(flushDelay)
				_ = out.SetWriteDeadline(time.Now().Add(writeTimeout)) // Some writers have no deadlines.
			}
			if err := lines.Encode(result); err != nil {
				return err
			}
		case <-due:
			due = nil
			if err := errors.Join(buffered.Flush(), out.Flush()); err != nil && !errors.Is(err, http.ErrNotSupported) {
				return err
			}
		}
	}
}

// parse returns the lookups of a request. The query parameters are those of a single lookup.
func (b *batches) parse(r *http.Request) (lookups []lookup, err error) {
	var q ObjectsRequest
	if err := readJSON(r, &q, maxBatch, true); err != nil {
		return nil, fmt.Errorf("%w: want {\"objects\": [\"…\", \"…\"]} with up to %d objects", err, maxBatch)
	}
	query := r.URL.Query()
	if q.App, err = appIn(query, q.App); err != nil {
		return nil, err
	}
	opts, err := locateOptions(query)
	if err != nil {
		return nil, err
	}
	names, err := b.namingIn(query, q.App)
	if err != nil {
		return nil, err
	}
	all, err := names.parseAll(q.Objects)
	if err != nil {
		return nil, err
	}
	goal := goalOf(query)
	for i, o := range all {
		lookups = append(lookups, lookup{object: o, text: q.Objects[i], app: q.App, opts: opts, goal: goal})
	}
	return lookups, b.checkLookup(q.App, opts)
}

// checkLookup returns the error of invalid arguments, which would fail every lookup. A lookup with
// a canceled context checks them, and sends nothing.
func (b *batches) checkLookup(app tapestry.AppID, opts []tapestry.LocateOption) error {
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	for _, err := range b.node.LocateObject(canceled, tapestry.GUID{}, app, opts...) {
		if errors.Is(err, tapestry.ErrOption) {
			return err
		}
	}
	return nil
}

// lookUp looks one object up. That counts as a request against the client's rate.
func (b *batches) lookUp(ctx context.Context, q lookup, slots chan struct{}) batchResult {
	result := batchResult{Object: q.text, Result: "unknown", GUID: q.guid, Replicas: []Replica{}}
	if awaitRate(ctx) != nil {
		return result
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
		return result
	}
	ctx, cancel := context.WithTimeout(providers.WithGoal(ctx, q.goal), routingTimeout)
	defer cancel()
	for r, err := range overlay.RetrySeq(ctx, stack.Of(b.node).Overlay.Retrier, b.node.LocateObject(ctx, q.guid, q.app, q.opts...)) {
		switch {
		case err == nil:
			result.Result, result.Replicas = "found", append(result.Replicas, q.replicaOf(r))
		case len(result.Replicas) > 0:
			result.Incomplete = incompleteText
		case errors.Is(err, tapestry.ErrNotFound) && !errors.As(err, new(*tapestry.SilentError)):
			result.Result = "absent"
		case errors.Is(err, tapestry.ErrNotNearby):
			result.Result = string(reasonNotNearby)
		default:
			result.Reason = publicError(err).Error()
		}
	}
	return result
}
