package lru

import lru "github.com/hashicorp/golang-lru/v2"

// boxed implements Cache with keys and values of type any. An instance of golang-lru for each pair
// of types would add 2 MB to the command.
type boxed[K comparable, V any] struct{ c *lru.Cache[any, any] }

// unbox returns the zero value for nil, which is the result of a miss.
func unbox[T any](x any) T {
	t, _ := x.(T)
	return t
}

func unboxAll[T any](xs []any) []T {
	ts := make([]T, len(xs))
	for i, x := range xs {
		ts[i] = unbox[T](x)
	}
	return ts
}

func (b boxed[K, V]) Add(k K, v V) bool                   { return b.c.Add(k, v) }
func (b boxed[K, V]) ContainsOrAdd(k K, v V) (bool, bool) { return b.c.ContainsOrAdd(k, v) }
func (b boxed[K, V]) Contains(k K) bool                   { return b.c.Contains(k) }
func (b boxed[K, V]) Remove(k K) bool                     { return b.c.Remove(k) }
func (b boxed[K, V]) Purge()                              { b.c.Purge() }
func (b boxed[K, V]) Keys() []K                           { return unboxAll[K](b.c.Keys()) }
func (b boxed[K, V]) Values() []V                         { return unboxAll[V](b.c.Values()) }
func (b boxed[K, V]) Len() int                            { return b.c.Len() }

func (b boxed[K, V]) PeekOrAdd(k K, v V) (V, bool, bool) {
	previous, ok, evicted := b.c.PeekOrAdd(k, v)
	return unbox[V](previous), ok, evicted
}

func (b boxed[K, V]) Get(k K) (V, bool) {
	v, ok := b.c.Get(k)
	return unbox[V](v), ok
}

func (b boxed[K, V]) Peek(k K) (V, bool) {
	v, ok := b.c.Peek(k)
	return unbox[V](v), ok
}

func (b boxed[K, V]) GetOldest() (K, V, bool) {
	k, v, ok := b.c.GetOldest()
	return unbox[K](k), unbox[V](v), ok
}

func (b boxed[K, V]) RemoveOldest() (K, V, bool) {
	k, v, ok := b.c.RemoveOldest()
	return unbox[K](k), unbox[V](v), ok
}
