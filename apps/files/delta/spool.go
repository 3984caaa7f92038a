package delta

import "os"

// A spool keeps patches in a temporary file. They are added roughly in the reverse order of their
// use, so the file shrinks as the download grows.
type spool struct {
	dir     string
	file    *os.File // nil until it is needed
	size    int64
	records []*record // by offset
}

// A record is a range of a spool.
type record struct {
	offset   int64
	length   int
	released bool
}

// add returns nil if it cannot store data.
func (s *spool) add(data []byte) *record {
	if s.file == nil {
		file, err := os.CreateTemp(s.dir, ".tapestry-partial-*")
		if err != nil {
			return nil
		}
		s.file = file
		os.Remove(file.Name()) // Where an open file cannot be removed, close does it.
	}
	if _, err := s.file.WriteAt(data, s.size); err != nil {
		return nil
	}
	r := &record{offset: s.size, length: len(data)}
	s.records = append(s.records, r)
	s.size += int64(len(data))
	return r
}

func (s *spool) read(r *record) ([]byte, bool) {
	data := make([]byte, r.length)
	return data, readAt(s.file, data, r.offset)
}

// release frees the space of r as soon as all later records are released.
func (s *spool) release(r *record) {
	r.released = true
	for last := len(s.records) - 1; last >= 0 && s.records[last].released; last-- {
		s.size = s.records[last].offset
		s.records = s.records[:last]
	}
	_ = s.file.Truncate(s.size) // Otherwise close frees the space.
}

func (s *spool) close() {
	if s.file != nil {
		s.file.Close()
		os.Remove(s.file.Name())
	}
}
