package delta

import "testing"

func TestSpoolShrinks(t *testing.T) {
	s := spool{dir: t.TempDir()}
	defer s.close()
	records := []*record{s.add([]byte("a")), s.add([]byte("bb")), s.add([]byte("ccc"))}
	for _, step := range []struct{ record, size int64 }{{1, 6}, {2, 1}, {0, 0}} {
		s.release(records[step.record])
		if info, err := s.file.Stat(); err != nil || info.Size() != step.size {
			t.Fatalf("after record %d: %v, %v; want %d bytes", step.record, info, err, step.size)
		}
	}
}
