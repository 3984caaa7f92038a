package idspace

// A Filter is a set of IDs, given by its membership test. A nil Filter is empty.
type Filter func(ID) bool

// Has reports whether id is in the set.
func (f Filter) Has(id ID) bool { return f != nil && f(id) }

// HasAny reports whether one of the concatenated IDs is in the set.
func (f Filter) HasAny(packed []byte) bool {
	for ; f != nil && len(packed) >= Size; packed = packed[Size:] {
		if f(ID(packed)) {
			return true
		}
	}
	return false
}
