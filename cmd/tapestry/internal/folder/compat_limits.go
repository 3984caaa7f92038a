package folder

// The values of MaxManifest and MaxEntries in releases 0.3.0 and 0.4.0.
const (
	releasedMaxManifest = 64 << 20
	releasedMaxEntries  = 1_000_000
)

// ExceedsReleasedLimits reports whether releases up to 0.4.0 refuse m, which is in canonical order
// and has an encoding of size bytes.
func (m *Manifest) ExceedsReleasedLimits(size int) bool {
	var count tally
	for i := range m.Entries {
		if count.add(&m.Entries[i]) != nil {
			return true
		}
	}
	return size > releasedMaxManifest || count.entries > releasedMaxEntries
}
