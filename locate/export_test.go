package locate

// Outstanding returns the numbers of running lookups, queries in flight, and servers being probed.
func (l *Locator) Outstanding() (asks, calls, probes int) {
	return l.lookups.running(), len(l.lookups.queries) + len(l.iterations.queries) + len(l.prober.routed), len(l.prober.waiting)
}
