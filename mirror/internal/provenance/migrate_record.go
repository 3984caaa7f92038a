package provenance

// located adds the locations to a record of release 0.3.0, which has only grants.
func (r Record) located() Record {
	if len(r.Locations) == 0 {
		for _, g := range r.Grants {
			r = r.withLocation(g.location())
		}
	}
	return r
}
