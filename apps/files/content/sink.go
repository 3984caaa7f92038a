package content

import (
	"io"

	"github.com/tapestry-dolr/tapestry/transfer"
)

// A Sink receives the bytes of a local file in order.
type Sink interface {
	io.Writer
	// Expect reports the size of the file before its bytes arrive.
	Expect(size int64)
}

// A ChunkSink receives a download: a small file in one call of Write, and a larger one as verified
// chunks, from its end to its start.
type ChunkSink interface {
	io.Writer
	WriteChunk(transfer.Chunk) error
	// Checkpoint returns where to resume.
	Checkpoint() transfer.Checkpoint
	// Received reports bytes that have arrived, but are not verified yet. It is called concurrently.
	Received(bytes int)
	// Configure sets the optional fields of the download.
	Configure(*transfer.Download)
}
