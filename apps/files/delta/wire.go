package delta

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// App is the application under which a [Server] must be registered.
const App tapestry.AppID = "delta"

// The kinds of requests.
const (
	kindSums   = 0 // the checksum of each whole block
	kindBlocks = 1 // the blocks that are set in the bitmap after the request
)

// The first byte of a response, as in the application transfer.
const (
	statusData    = 0
	statusMissing = 1 // a length byte and a reason follow
	statusWait    = 2 // another status follows
	statusState   = 3
)

// Sizes in bytes.
const (
	minBlock   = 256
	sumSize    = 8
	headerSize = 8 + len(transfer.State{}) // of a response of transfer: a size and a state
)

// A request is about a range of an object, which is divided into blocks.
type request struct {
	Kind          byte
	GUID          tapestry.GUID
	Offset        int64
	Length, Block int32
}

// joinRequest tells a server that the client is in the crowd of the stream's GUID. It names no
// object, so that every server responds with statusMissing.
var joinRequest = request{Kind: kindSums, Length: 1, Block: minBlock}

func (q request) valid() bool {
	return q.Kind <= kindBlocks && q.Offset >= 0 && 0 < q.Length && q.Length <= transfer.ChunkSize &&
		minBlock <= q.Block && q.Block <= transfer.ChunkSize
}

func (q request) encode() []byte {
	b, _ := binary.Append(nil, binary.BigEndian, q) // All fields have a fixed size.
	return b
}

// blocks returns the number of blocks, including a short last one.
func (q request) blocks() int { return int((q.Length + q.Block - 1) / q.Block) }

// responseSize returns the number of bytes that follow statusData.
func (q request) responseSize(wanted bitmap) (size int) {
	if q.Kind == kindSums {
		return int(q.Length/q.Block) * sumSize
	}
	for i := range q.blocks() {
		if wanted.has(i) {
			size += min(int(q.Block), int(q.Length)-i*int(q.Block))
		}
	}
	return size
}

// A bitmap is a set of small integers.
type bitmap []byte

func newBitmap(bits int) bitmap { return make(bitmap, (bits+7)/8) }
func (b bitmap) set(i int)      { b[i/8] |= 1 << (i % 8) }
func (b bitmap) has(i int) bool { return b[i/8]&(1<<(i%8)) != 0 }

// A prefix is the first bytes of a chunk, or all of them.
type prefix struct {
	guid   tapestry.GUID
	offset int64
	length int
}

// A query is a request of either application with its expected response. The client knows the
// length of every response, so a server cannot make it read more.
type query struct {
	saves   prefix // what the response may spare the download
	request []byte
	status  byte
	length  int
	handle  func(response []byte) // must be quick, and must not retain response
}

// chunkRequest asks the application transfer for the chunk that begins with p.
func chunkRequest(p prefix) []byte { return binary.BigEndian.AppendUint64(p.guid[:], uint64(p.offset)) }

// stateQuery asks the application transfer for the size of an object and its state before p.
func stateQuery(p prefix, handle func(size int64, state transfer.State)) query {
	return query{p, binary.BigEndian.AppendUint64(p.guid[:], uint64(p.offset+1)), statusState, headerSize + 1, func(b []byte) {
		handle(int64(binary.BigEndian.Uint64(b)), transfer.State(b[8:]))
	}}
}

// errMissing means that a server has declined one request.
var errMissing = errors.New("the server does not have the data")

// readStatus reads a response up to its data.
func readStatus(in *bufio.Reader, want byte) error {
	for {
		switch status, err := in.ReadByte(); {
		case err != nil || status == want:
			return err
		case status == statusMissing:
			length, err := in.ReadByte()
			if err != nil {
				return err
			}
			if _, err := in.Discard(int(length)); err != nil {
				return err
			}
			return errMissing
		case status != statusWait:
			return fmt.Errorf("unexpected status %d", status)
		}
	}
}

// IsKeepalive reports whether bytes from a server may only mean that it is still waiting.
func IsKeepalive(p []byte) bool {
	return !slices.ContainsFunc(p, func(b byte) bool { return b != statusWait })
}
