package job

import "context"

type deferrableKey struct{}

// Deferrable returns a context for datastore writes that are acknowledged to no one, and that the
// next start would repeat. A datastore that cannot write may queue them and report success. It must
// apply them before any later write; until then, reads do not see them.
func Deferrable(ctx context.Context) context.Context {
	return context.WithValue(ctx, deferrableKey{}, true)
}

// IsDeferrable reports whether ctx derives from a result of Deferrable.
func IsDeferrable(ctx context.Context) bool { return ctx.Value(deferrableKey{}) != nil }
