package daemon

import (
	"context"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// A stallAPI is an api whose writing operations fail if the disk of the state directory hangs. They
// have no default timeout, because their duration depends on the amount of data.
type stallAPI struct {
	*api
	awaitStall func(context.Context) error // see ldbstore.Store.AwaitStall
}

// unlessStalled returns the result of do, or an error once the disk hangs. A blocked system call
// cannot be canceled, so do then keeps running. A request with a deadline waits for that instead.
func unlessStalled[Q, A any](ctx context.Context, a stallAPI, do func(context.Context, Q) (A, error), q Q) (none A, _ error) {
	if _, ok := ctx.Deadline(); ok {
		return do(ctx, q)
	}
	running, finish := context.WithCancel(context.Background())
	var reply A
	var err error
	var panicked any
	go func() {
		defer finish()
		defer func() { panicked = recover() }()
		reply, err = do(ctx, q)
	}()
	if stall := a.awaitStall(running); stall != nil {
		return none, control.Errorf(control.Timeout,
			"state directory %s: %v; the request may be partly done: repair the disk, and repeat it", a.d.cfg.State, stall)
	}
	if panicked != nil {
		panic(panicked) // The HTTP server recovers, but only in this goroutine.
	}
	return reply, err
}

// Publish implements control.API.
func (a stallAPI) Publish(ctx context.Context, q control.PublishRequest) (control.PublishReply, error) {
	return unlessStalled(ctx, a, a.api.Publish, q)
}

// Unpublish implements control.API.
func (a stallAPI) Unpublish(ctx context.Context, q control.UnpublishRequest) (control.UnpublishReply, error) {
	return unlessStalled(ctx, a, a.api.Unpublish, q)
}

// PublishObjects implements control.API.
func (a stallAPI) PublishObjects(ctx context.Context, q control.ObjectsRequest) (control.ObjectsReply, error) {
	return unlessStalled(ctx, a, a.api.PublishObjects, q)
}

// UnpublishObjects implements control.API.
func (a stallAPI) UnpublishObjects(ctx context.Context, q control.ObjectsRequest) (control.ObjectsReply, error) {
	return unlessStalled(ctx, a, a.api.UnpublishObjects, q)
}

// Share implements control.API.
func (a stallAPI) Share(ctx context.Context, q control.ShareRequest) (control.ShareReply, error) {
	return unlessStalled(ctx, a, a.api.Share, q)
}

// MirrorPull pulls or pins content in the mirror.
func (a stallAPI) MirrorPull(ctx context.Context, q control.MirrorPullRequest) (mirror.PreheatReport, error) {
	return unlessStalled(ctx, a, a.api.MirrorPull, q)
}

// MirrorVerify verifies the mirror's cache.
func (a stallAPI) MirrorVerify(ctx context.Context, q control.MirrorSelection) (mirror.VerifyReport, error) {
	return unlessStalled(ctx, a, a.api.MirrorVerify, q)
}
