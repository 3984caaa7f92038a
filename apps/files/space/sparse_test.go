package space

import (
	"bytes"
	"math/rand/v2"
	"os"
	"testing"
)

func TestSparseWriterOverwrites(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	lengths := []int{0, 1, blockSize - 1, blockSize, blockSize + 1, len(zeros) + 1}
	pick := func() int { return lengths[r.IntN(len(lengths))] }
	for range 30 {
		f := emptyFile(t)
		var want []byte
		for range 5 {
			var p []byte
			for range 3 {
				p = append(p, bytes.Repeat([]byte{byte(r.IntN(2))}, pick())...)
			}
			offset := pick()
			n, err := SparseWriter{f}.WriteAt(p, int64(offset))
			if len(p) > 0 {
				want = append(want, make([]byte, max(offset+len(p)-len(want), 0))...)
				copy(want[offset:], p)
			}
			if got, _ := os.ReadFile(f.Name()); err != nil || n != len(p) || !bytes.Equal(got, want) {
				t.Fatalf("wrong content after %d of %d bytes at %d: %v", n, len(p), offset, err)
			}
		}
	}
}

func TestSparseWriterLeavesHoles(t *testing.T) {
	data := make([]byte, 4<<20)
	data[1<<20] = 1
	got, want := emptyFile(t), emptyFile(t)
	SparseWriter{got}.WriteAt(data, 0)
	want.WriteAt([]byte{1}, 1<<20)
	want.Truncate(int64(len(data)))
	if got, want := NewGuard(got).allocated(), NewGuard(want).allocated(); got > want+1<<20 {
		t.Errorf("%d bytes are allocated, want about %d", got, want)
	}
}
