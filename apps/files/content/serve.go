package content

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/tapestry-dolr/tapestry"
)

// The first byte of a reply indicates how the file is sent.
const (
	replyInline = 0
	replyStream = 1
)

// maxInline is the size up to which a reply contains the file, in bytes. Unlike a stream, a message
// has a deadline, which a large one misses on a slow link.
const maxInline = 4 << 10

// verb starts the payload of a request for a file. The GUID of the file follows.
var verb = []byte("get")

func request(g tapestry.GUID) []byte { return append(bytes.Clone(verb), g[:]...) }

// requested returns the file that payload asks for. ok is false if payload is not such a request.
func requested(payload []byte) (g tapestry.GUID, ok bool) {
	rest, ok := bytes.CutPrefix(payload, verb)
	if !ok || len(rest) != len(g) {
		return g, false
	}
	return tapestry.GUID(rest), true
}

// errNoItem is the answer of a server that does not have the object, or does not have it any more.
var errNoItem = errors.New("not served here")

// Server answers requests for the files on a shelf.
type Server struct {
	Node  tapestry.ID // this node's ID, for replies to text messages
	Shelf *Shelf
	// Show is called with text messages. If it is nil, they are dropped.
	Show func(m tapestry.Message)
}

var (
	_ tapestry.Handler       = (*Server)(nil)
	_ tapestry.StreamHandler = (*Server)(nil)
)

// Deliver answers a request for a file, or a text message.
func (s *Server) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	g, ok := requested(m.Payload)
	if !ok {
		if s.Show != nil {
			s.Show(m)
		}
		return fmt.Appendf(nil, "received by %s", s.Node), nil
	}
	reply, err := s.reply(ctx, g)
	if file, ok := errors.AsType[*fs.PathError](err); ok { // others need not know the path
		err = fmt.Errorf("the file cannot be read there: %w", file.Err)
	}
	return reply, err
}

// reply returns the file itself, or the size of a file that is too large for a reply.
func (s *Server) reply(ctx context.Context, g tapestry.GUID) ([]byte, error) {
	size, err := s.Shelf.Size(g)
	if err != nil {
		return nil, err
	}
	if size > maxInline {
		return binary.AppendUvarint([]byte{replyStream}, uint64(size)), nil
	}
	f, err := s.Shelf.Open(ctx, g)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	body, err := io.ReadAll(io.LimitReader(f, maxInline))
	return append([]byte{replyInline}, body...), err
}

// Stream sends the bytes of g.
func (s *Server) Stream(ctx context.Context, g tapestry.GUID, out network.Stream) {
	stop := context.AfterFunc(ctx, func() { out.Reset() })
	defer stop()
	if err := s.send(ctx, g, out); err != nil {
		out.Reset()
		return
	}
	out.Close()
}

func (s *Server) send(ctx context.Context, g tapestry.GUID, out io.Writer) error {
	f, err := s.Shelf.Open(ctx, g)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(out, f)
	return err
}
