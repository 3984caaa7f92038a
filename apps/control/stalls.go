package control

import "context"

// unlessStalled wraps an operation that writes, so that it fails if the disk of the state directory
// hangs. Such operations have no default timeout, because their duration depends on the amount of
// data. A blocked system call cannot be canceled, so do then keeps running. A request with a
// deadline waits for that instead.
func unlessStalled[Q, A any](api API, do func(context.Context, Q) (A, error)) func(context.Context, Q) (A, error) {
	return func(ctx context.Context, q Q) (none A, _ error) {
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
		if stall := api.AwaitStall(running); stall != nil {
			return none, Errorf(Timeout, "%v; the request may be partly done: repair the disk, and repeat it", stall)
		}
		if panicked != nil {
			panic(panicked) // The HTTP server recovers, but only in this goroutine.
		}
		return reply, err
	}
}
