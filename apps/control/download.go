package control

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A Downloader passes files to the client while they arrive, instead of storing them
// first.
type Downloader interface {
	// Download calls emit with one frame at a time. Unless the whole request fails, each item ends
	// with a frame that has Done or Failed set, or, in a folder, with its verified chunk at offset 0.
	Download(ctx context.Context, q DownloadRequest, emit func(Frame) error) error
}

// DownloadRequest asks for files.
type DownloadRequest struct {
	Items []transfer.Item `json:"items"`
	// Folder, if set, is an object whose servers probably have all items.
	Folder tapestry.GUID `json:"folder,omitzero"`
	// Local lists chunks that the client has. If one proves to be right, its frame is verified and
	// has no data. The daemon may send any of them nevertheless.
	Local []transfer.LocalChunk `json:"local,omitempty"`
	// Partial lists chunks of which a local file has parts. Servers need not send those.
	Partial []PartialChunk `json:"partial,omitempty"`
	// Share, if not nil, lets the daemon serve the items to other downloaders while they arrive.
	Share *Sharing `json:"share,omitempty"`
}

// A PartialChunk tells the daemon where it can read parts of a chunk. The daemon verifies them.
type PartialChunk struct {
	Item   int    `json:"item"`
	Offset int64  `json:"offset"` // -1 for the last chunk of an item without a size
	Basis  []byte `json:"basis"`  // the absolute path of the file
	Layout []byte `json:"layout"` // where it has which blocks; the format is internal to the command
}

// Sharing tells the daemon where the client stores the items of a download. The daemon verifies
// what it reads there, so a file that is missing or not written yet does no harm.
type Sharing struct {
	Dir []byte `json:"dir"` // absolute; paths are bytes, because they need not be UTF-8
	// Paths has, for each item, the names below Dir that its file has over time: the temporary one
	// and the final one.
	Paths [][][]byte `json:"paths"`
}

// MaxDownloadItems is the largest number of items in a DownloadRequest, and of its local and
// partial chunks.
const MaxDownloadItems = 20_000

// A Frame is a part of the response to a DownloadRequest. Data belongs at Offset of the item's
// file.
type Frame struct {
	transfer.Chunk
	// Verified means that Data is right, and that Checkpoint can be used to resume. Other data is a
	// small file or the daemon's own copy. It arrives in order, and only Done confirms it.
	Verified bool
	Done     *Fetched // the first Done.Size bytes of the file are now right
	Failed   *Error
}

// Progress returns how many bytes of the file have arrived with this frame.
func (f Frame) Progress() int64 {
	if f.Verified {
		return f.Size - f.Offset
	}
	return f.Offset + int64(len(f.Data))
}

// frameHeader is the encoding of a Frame. Length bytes of data or JSON follow.
type frameHeader struct {
	Kind         byte
	Item, Length uint32
	transfer.Checkpoint
}

const (
	frameData = iota
	frameVerified
	frameDone
	frameFailed
	frameAbort // the whole request has failed
	frameEnd
)

// frameBuffer is the size of the buffers on both ends, in bytes. It batches small files.
const frameBuffer = 64 << 10

func writeFrame(w io.Writer, kind byte, f Frame) (err error) {
	switch {
	case f.Done != nil:
		kind = frameDone
		f.Data, err = json.Marshal(f.Done)
	case f.Failed != nil:
		kind = max(kind, frameFailed)
		f.Data, err = json.Marshal(f.Failed)
	case f.Verified:
		kind = frameVerified
	}
	if err == nil {
		err = binary.Write(w, binary.BigEndian, frameHeader{kind, uint32(f.Item), uint32(len(f.Data)), f.Checkpoint})
	}
	if err == nil {
		_, err = w.Write(f.Data)
	}
	return err
}

// download returns the handler for Downloader.Download.
func download(api Downloader) http.HandlerFunc {
	return operation(2*maxMany, idleContext, func(ctx context.Context, w http.ResponseWriter, _ *http.Request, q DownloadRequest) error {
		out := bufio.NewWriterSize(w, frameBuffer)
		defer out.Flush() // A write error means that the client has disconnected.
		err := api.Download(ctx, q, func(f Frame) error {
			if f.Verified || len(f.Data) == 0 {
				defer Touch(ctx)
			}
			// A crowd may be waiting for the client to write a local chunk.
			awaited := q.Share != nil && f.Verified && len(f.Data) == 0
			if err := writeFrame(out, frameData, f); err != nil || (len(f.Data) < frameBuffer && !awaited) {
				return err
			}
			return errors.Join(out.Flush(), http.NewResponseController(w).Flush())
		})
		if err = explainIdle(ctx, err); err != nil {
			_ = writeFrame(out, frameAbort, Frame{Failed: &Error{CodeOf(err), err.Error()}})
		} else {
			_ = writeFrame(out, frameEnd, Frame{})
		}
		return nil
	})
}

// ErrOldDaemon means that the daemon runs a release that does not have an operation.
var ErrOldDaemon = errors.New("the daemon is older than this command: update and restart it")

// Download implements Downloader. The client's timeout limits only the time without any data. emit
// must not retain a frame's data.
func (c *Client) Download(ctx context.Context, q DownloadRequest, emit func(Frame) error) error {
	watched, stop := c.whileResponsive(ctx)
	defer stop()
	response, err := c.post(watched, "download", q)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	in, buf := bufio.NewReaderSize(response.Body, frameBuffer), make([]byte, transfer.ChunkSize)
	for {
		kind, f, err := readFrame(in, buf, len(q.Items))
		switch {
		case err != nil && ctx.Err() != nil:
			return &Error{Canceled, "canceled"}
		case err != nil:
			return c.translateDisconnect(err)
		case kind == frameAbort:
			return f.Failed
		case kind == frameEnd:
			return nil
		}
		if err := emit(f); err != nil {
			return err
		}
	}
}

func readFrame(in io.Reader, buf []byte, items int) (kind byte, f Frame, err error) {
	var h frameHeader
	if err := binary.Read(in, binary.BigEndian, &h); err != nil {
		return 0, f, err
	}
	tooLong := int64(h.Length) > int64(len(buf))
	unknownItem := h.Kind < frameAbort && int64(h.Item) >= int64(items)
	if tooLong || h.Kind > frameEnd || unknownItem {
		return 0, f, errors.New("daemon response: malformed frame")
	}
	data := buf[:h.Length]
	if _, err := io.ReadFull(in, data); err != nil {
		return 0, f, err
	}
	f = Frame{Item: int(h.Item), Checkpoint: h.Checkpoint, Verified: h.Kind == frameVerified}
	switch h.Kind {
	case frameDone:
		f.Done = new(Fetched)
		err = json.Unmarshal(data, f.Done)
	case frameFailed, frameAbort:
		f.Failed = new(Error)
		err = json.Unmarshal(data, f.Failed)
	default:
		f.Data = data
	}
	return h.Kind, f, err
}
