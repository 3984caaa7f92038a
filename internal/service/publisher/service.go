package publisher

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// A Service publishes and withdraws the objects of one node. It is safe for concurrent use.
type Service struct {
	*Publisher
	Batcher  *Batcher
	Schedule *Schedule
	Presence *Presence
}

// Open returns a Service, and the segments of the previous run, with which the core must start.
func Open(ctx context.Context, n *overlay.Node, cfg Config) (*Service, []catalog.Contents, error) {
	p, segments, err := openPublisher(ctx, n, cfg)
	if err != nil {
		return nil, nil, err
	}
	s := &Service{Publisher: p, Schedule: newSchedule(p), Presence: newPresence(p)}
	s.Batcher = NewBatcher(s.publishShared)
	return s, segments, nil
}

// PublishObject publishes an object for an application. Under load, calls share a batch.
func (s *Service) PublishObject(ctx context.Context, key pointers.Key) error {
	if s.cfg.Separate {
		return s.publishAlone(ctx, key)
	}
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	deadline, _ := ctx.Deadline()
	shared := s.Batcher.Share(key, deadline)
	if shared != nil {
		alone, err := s.awaitShared(ctx, key, shared)
		if !alone {
			return err
		}
	}
	defer s.Batcher.DoneAlone()
	return s.publishAlone(ctx, key)
}

// overrideSchedule calls one of the Schedule's methods that keep its queued orders from undoing a
// direct call.
func (s *Service) overrideSchedule(ctx context.Context, op string, keys []pointers.Key, override func(context.Context, []pointers.Key) error) error {
	if len(keys) == 0 || keys[0].App != ProvidersApp {
		return nil
	}
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	if err := override(ctx, keys); err != nil {
		return &overlay.OpError{Op: op, ID: keys[0].GUID, Err: err}
	}
	return nil
}

// publishAlone publishes an object individually, with its own signature.
func (s *Service) publishAlone(ctx context.Context, key pointers.Key) error {
	if err := overlay.CheckApp("publish", key); err != nil {
		return err
	}
	if err := s.node.CheckNotDraining(key.GUID); err != nil {
		return err
	}
	keys := []pointers.Key{key}
	if err := s.overrideSchedule(ctx, "publish", keys, s.Schedule.BeforePublish); err != nil {
		return err
	}
	if err := s.Publish(ctx, key); err != nil {
		return err
	}
	return s.overrideSchedule(ctx, "publish", keys, s.Schedule.AfterPublish)
}

// publishShared publishes the objects of several concurrent PublishObject calls together.
func (s *Service) publishShared(ctx context.Context, keys []pointers.Key, each func(pointers.Key, error)) error {
	app := keys[0].App
	_, err := s.PublishObjects(ctx, app, slices.Values(GUIDs(keys)), Observer{Each: func(g idspace.ID, err error) {
		each(pointers.Key{GUID: g, App: app}, err)
	}})
	return err
}

// awaitShared waits for the result of an object in a shared batch. If alone is true, the caller
// must publish the object individually instead.
func (s *Service) awaitShared(ctx context.Context, key pointers.Key, shared *Shared) (alone bool, err error) {
	span := s.node.StartSpan(ctx, "publish", key.GUID)
	alone, err = shared.Wait(ctx)
	if op := (*overlay.OpError)(nil); err != nil && !errors.As(err, &op) {
		err = &overlay.OpError{Op: "publish", ID: key.GUID, Err: err}
	}
	span.End(nil, err)
	return alone, err
}

// UnpublishObject withdraws an object for an application.
func (s *Service) UnpublishObject(ctx context.Context, key pointers.Key) error {
	if err := overlay.CheckApp("unpublish", key); err != nil {
		return err
	}
	if err := s.overrideSchedule(ctx, "unpublish", []pointers.Key{key}, s.Schedule.BeforeWithdraw); err != nil {
		return err
	}
	return s.Unpublish(ctx, key)
}

// PublishObjects is PublishObject for many objects.
func (s *Service) PublishObjects(ctx context.Context, app string, gs iter.Seq[idspace.ID], o Observer) (Report, error) {
	return s.runTraced(ctx, "publish", app, gs, o, foreach.Operation{One: s.publishAlone, Batch: s.publishBatch, GivesUp: true, Undo: s.UndoPublish})
}

// UnpublishObjects is UnpublishObject for many objects.
func (s *Service) UnpublishObjects(ctx context.Context, app string, gs iter.Seq[idspace.ID], o Observer) (Report, error) {
	return s.runTraced(ctx, "unpublish", app, gs, o, foreach.Operation{One: s.UnpublishObject, Batch: s.unpublishBatch})
}

// runTraced is like o.Run, but also records a span and the cost.
func (s *Service) runTraced(ctx context.Context, name, app string, gs iter.Seq[idspace.ID], o Observer, op foreach.Operation) (Report, error) {
	span := s.node.StartSpan(ctx, name+" objects", idspace.ID{})
	before := s.costSince(Cost{})
	r, err := o.Run(trace.ContextWithSpan(ctx, span.Span), name, app, gs, op)
	r.Cost = s.costSince(before)
	span.SetAttributes(
		attribute.Int("tapestry.done", r.Done), attribute.Int("tapestry.failed", r.Failed),
		attribute.Int64("tapestry.messages", int64(r.Messages)), attribute.Int64("tapestry.bytes", int64(r.Bytes)),
	)
	span.End(nil, err)
	return r, err
}

func (s *Service) costSince(before Cost) Cost {
	messages, bytes := s.node.PointerTraffic()
	return Cost{messages - before.Messages, bytes - before.Bytes}
}

// publishBatch validates and publishes one batch of PublishObjects.
func (s *Service) publishBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	if err := overlay.CheckApp("publish", pointers.Key{App: keys[0].App}); err != nil {
		return s.FailAll(keys, err)
	}
	if err := s.node.CheckNotDraining(idspace.ID{}); err != nil {
		return s.FailAll(keys, err)
	}
	if err := s.overrideSchedule(ctx, "publish", keys, s.Schedule.BeforePublish); err != nil {
		return s.FailAll(keys, err)
	}
	unfinished := s.PublishBatch(ctx, keys)
	published := slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool {
		_, failed := unfinished[key]
		return failed
	})
	if err := s.overrideSchedule(ctx, "publish", published, s.Schedule.AfterPublish); err != nil {
		return s.FailAll(keys, err)
	}
	return unfinished
}

// unpublishBatch validates and withdraws one batch of UnpublishObjects.
func (s *Service) unpublishBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	if err := overlay.CheckApp("unpublish", pointers.Key{App: keys[0].App}); err != nil {
		return s.FailAll(keys, err)
	}
	if err := s.overrideSchedule(ctx, "unpublish", keys, s.Schedule.BeforeWithdraw); err != nil {
		return s.FailAll(keys, err)
	}
	return s.UnpublishBatch(ctx, keys)
}

// Drain withdraws all objects of applications, and leaves the journal unchanged.
func (s *Service) Drain(ctx context.Context, o Observer) (total Report, lastErr error) {
	before := s.costSince(Cost{})
	total = s.drainCatalog(ctx, o)
	byApp := make(map[string][]idspace.ID)
	for key := range s.Served(s.isUserApp) {
		byApp[key.App] = append(byApp[key.App], key.GUID)
	}
	for app, gs := range byApp { // unordered: applications are independent
		r, err := o.Run(ctx, "drain", app, slices.Values(gs), s.VolatileUnpublishOp("drain"))
		lastErr = cmp.Or(err, lastErr)
		total.Done += r.Done
		total.Failed += r.Failed
		total.Failures = append(total.Failures, r.Failures...)
	}
	total.Cost = s.costSince(before)
	return total, lastErr
}

// drainCatalog withdraws the catalog, and reports its objects to o. In a large overlay it does
// nothing: roots may have pointers to those objects, so they need tombstones.
func (s *Service) drainCatalog(ctx context.Context, o Observer) Report {
	b := newBulk(o)
	if !s.cfg.Catalogs.Small() {
		return Report{}
	}
	segments := s.cfg.Catalogs.Withdraw(ctx)
	if len(segments) == 0 {
		return Report{}
	}
	defer b.reportProgress()()
	for _, c := range segments {
		for _, g := range c.All() {
			b.add(pointers.Key{GUID: g, App: c.App}, nil)
		}
	}
	return b.Report
}

// Published iterates over the objects of the selected applications, including those that await
// their replay.
func (s *Service) Published(selected func(app string) bool) iter.Seq2[idspace.ID, string] {
	wanted := func(app string) bool { return selected(app) && s.isUserApp(app) }
	return func(yield func(idspace.ID, string) bool) {
		// Take this snapshot first, because the core may start serving these objects.
		unserved := s.Overflow()
		for key := range s.Served(wanted) {
			delete(unserved, key)
			if !yield(key.GUID, key.App) {
				return
			}
		}
		for key := range unserved { // unordered: Published guarantees no order
			if wanted(key.App) && !yield(key.GUID, key.App) {
				return
			}
		}
	}
}
