package blobs

// Fits is like [Store.Fits] for this download's blob. A size that has been set still fits, although
// the download's own bytes have since reduced the free space.
func (l *Download) Fits(size int64) bool {
	return size == l.knownSize() || l.window != nil || l.store.Fits(size)
}
