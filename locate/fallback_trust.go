package locate

// fallbackIsReliable reports whether an iterative fallback lookup has started and its results can
// replace the roots' replies. This requires that most responders listed other nodes to query.
// Malicious nodes may list none, and the iterative lookup makes no progress among them.
func (a *lookup) fallbackIsReliable() bool {
	if a.fallback == nil {
		return false
	}
	listing, empty := 0, 0
	for _, k := range a.fallback.keys {
		for _, c := range k.contacts { // unordered: only counts
			switch {
			case c.responded && c.listsNodes:
				listing++
			case c.responded:
				empty++
			}
		}
	}
	return listing > empty
}
