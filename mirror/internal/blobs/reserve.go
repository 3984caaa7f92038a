package blobs

// Reserve counts size bytes of the caller's temporary files against the store's limit, until
// release is called. It evicts blobs if necessary.
func (s *Store) Reserve(size int64) (release func(), err error) {
	if err := s.reserve(size); err != nil {
		return nil, err
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.bytes -= size
	}, nil
}

// CanReserve reports whether size bytes of temporary files leave room for the running downloads.
func (s *Store) CanReserve(size int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	room := s.limit - s.pinnedBytes()
	for _, l := range s.downloads { // unordered: a sum
		if l.window == nil {
			room -= max(l.knownSize(), 0)
		}
	}
	return size <= room && s.fitsAboveFloor(size)
}

// FloorCapacity returns how many bytes the floor of free space allows the store to hold.
func (s *Store) FloorCapacity() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.capacity()
}
