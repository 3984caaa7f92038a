package publish

// Outstanding returns the numbers of running publications and of calls waiting for them.
func (p *Publisher) Outstanding() (publications, calls int) {
	return len(p.publications.singles) + len(p.publications.batches) + len(p.removals.pending), len(p.waiters.byCall) + len(p.runs.calls)
}
