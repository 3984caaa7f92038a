package transfer

import (
	"crypto/sha256"
	"hash"
	"io"
	"math"
	"sync"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/shastate"
)

// App is the application under which a [Server] must be registered.
const App tapestry.AppID = "transfer"

// ChunkSize is the size of all chunks of an object but the last, in bytes.
const ChunkSize = 1 << 20

// A State is the chaining value of SHA-256 after some whole chunks of an object.
type State [sha256.Size]byte

// A Checkpoint records the progress of a download: the object's bytes from Offset to Size are
// verified. If Offset is 0, nothing is verified yet. If Size is 0 too, the size is unknown.
type Checkpoint struct {
	Size   int64 `json:"size,omitempty"`
	Offset int64 `json:"offset,omitempty"`
	State  State `json:"state,omitzero"` // after the first Offset bytes
}

// Valid reports whether a download could have produced c.
func (c Checkpoint) Valid() bool {
	validSize := c.Size >= 0 && c.Size <= maxSize
	withinObject := c.Offset == 0 || (0 < c.Offset && c.Offset < c.Size)
	return validSize && withinObject && c.Offset%ChunkSize == 0
}

// chunkLength returns the size of the chunk that begins at Offset.
func (c Checkpoint) chunkLength() int64 { return min(ChunkSize, c.Size-c.Offset) }

// Verify reports whether r has the bytes of the object g that c claims. Use it before resuming, in
// case they were lost in a crash.
func (c Checkpoint) Verify(r io.ReaderAt, g tapestry.GUID) bool {
	if !c.Valid() {
		return false
	}
	h := shastate.Resume(c.State, c.Offset)
	_, err := io.CopyBuffer(h, io.NewSectionReader(r, c.Offset, c.Size-c.Offset), make([]byte, ChunkSize))
	return err == nil && tapestry.GUID(h.Sum(nil)) == g
}

// maxSize is the largest size of an object, in bytes. SHA-256 counts bits in 64 bits, and an int
// counts chunks.
const maxSize = min(1<<60, math.MaxInt*ChunkSize)

// lastOffset returns where the last chunk of an object begins.
func lastOffset(size int64) int64 { return max(size-1, 0) / ChunkSize * ChunkSize }

// A Hasher computes the SHA-256 of an object, and the states that a server needs.
type Hasher struct {
	hash    hash.Hash
	written int64
	states  []State
}

// NewHasher returns a Hasher that has read nothing.
func NewHasher() *Hasher { return &Hasher{hash: sha256.New()} }

// Write adds the next bytes of the object. It never returns an error.
func (h *Hasher) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n, _ := h.hash.Write(rest[:min(len(rest), ChunkSize-int(h.written%ChunkSize))])
		if rest, h.written = rest[n:], h.written+int64(n); h.written%ChunkSize == 0 {
			h.states = append(h.states, shastate.Of(h.hash))
		}
	}
	return len(p), nil
}

// Sum returns the SHA-256 of the bytes so far.
func (h *Hasher) Sum() [sha256.Size]byte { return [sha256.Size]byte(h.hash.Sum(nil)) }

// States returns the state after each whole chunk.
func (h *Hasher) States() []State { return h.states }

// maxUnpooled is the size up to which a chunk gets a buffer of its own, in bytes.
const maxUnpooled = 64 << 10

var buffers = sync.Pool{New: func() any { return new([ChunkSize]byte) }}

func getBuffer(size int64) []byte {
	if size <= maxUnpooled {
		return make([]byte, size)
	}
	return buffers.Get().(*[ChunkSize]byte)[:size]
}

func putBuffer(b []byte) {
	if cap(b) == ChunkSize {
		buffers.Put((*[ChunkSize]byte)(b[:ChunkSize]))
	}
}
