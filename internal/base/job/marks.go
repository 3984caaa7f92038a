package job

import "context"

// A mark is a context key by which a package of this module qualifies a call of the public API.
type mark int

const (
	noQueuing mark = iota
	deferrable
	internal
)

// WithoutQueuing returns a context whose calls fail instead of waiting for room for a stream. It is
// for callers that have other servers to try.
func WithoutQueuing(ctx context.Context) context.Context {
	return context.WithValue(ctx, noQueuing, true)
}

// MayQueue reports whether ctx is not derived from WithoutQueuing.
func MayQueue(ctx context.Context) bool { return ctx.Value(noQueuing) == nil }

// AsInternal returns a context whose watches are not charged to the application's quota.
func AsInternal(ctx context.Context) context.Context { return context.WithValue(ctx, internal, true) }

// IsInternal reports whether ctx is derived from AsInternal.
func IsInternal(ctx context.Context) bool { return ctx.Value(internal) != nil }

// Deferrable returns a context for datastore writes that are acknowledged to no one, and that the
// next start would repeat. A datastore that cannot write may queue them and report success. It must
// apply them before any later write; until then, reads do not see them.
func Deferrable(ctx context.Context) context.Context {
	return context.WithValue(ctx, deferrable, true)
}

// IsDeferrable reports whether ctx derives from a result of Deferrable.
func IsDeferrable(ctx context.Context) bool { return ctx.Value(deferrable) != nil }
