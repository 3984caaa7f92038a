package locate

// Release 0.1.0 needs this file: its nodes list no others in their replies.

// fallbackIsReliable reports whether an iterative fallback lookup has started and its results can
// replace the roots' replies. This requires that most responders listed other nodes to query. Nodes
// that run the first release do not, so the iterative lookup makes no progress among them.
func (a *lookup) fallbackIsReliable() bool {
	if a.fallback == nil {
		return false
	}
	current, legacy := 0, 0
	for _, k := range a.fallback.keys {
		for _, c := range k.contacts { // unordered: only counts
			switch {
			case c.responded && c.listsNodes:
				current++
			case c.responded:
				legacy++
			}
		}
	}
	return current > legacy
}
