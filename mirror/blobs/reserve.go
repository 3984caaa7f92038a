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
