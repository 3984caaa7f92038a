package cache

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// statesTimeout is how long a peer waits for the states of a file that is being hashed. After that,
// the file is served like one that is still arriving. A longer wait would look like a stall.
const statesTimeout = 250 * time.Millisecond

// OpenObject implements transfer.Store for the blob of an upgraded stream.
func (s *session) OpenObject(ctx context.Context, g tapestry.GUID) (transfer.Object, error) {
	if g != tapestry.GUID(s.digest[:]) {
		return transfer.Object{}, fs.ErrNotExist
	}
	size, err := s.file.Size()
	data := &blobData{session: s, reader: s.file}
	o := transfer.Object{Data: data, Size: size}
	if err != nil || (size <= blobs.PartSize && s.file.Whole()) {
		return o, err
	}
	states, v, err := s.server.verifier.statesOf(ctx, s.digest, s.file)
	if err != nil {
		return o, err
	}
	if v != nil {
		select {
		case <-v.done:
			err = v.err
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-time.After(statesTimeout):
			data.reader = &pacedReader{Reader: s.file, ctx: ctx, verification: v}
		}
	}
	if data.states = states; s.file.Whole() && data.reader == s.file {
		o.States = convertStates[transfer.State](states.List())
	} else {
		o.Arriving = data
	}
	return o, err
}

func convertStates[To, From ~[32]byte](from []From) []To {
	to := make([]To, len(from))
	for i, state := range from {
		to[i] = To(state)
	}
	return to
}

// blobData reads the blob of a session for a transfer.Server.
type blobData struct {
	session *session
	reader  io.ReadSeeker
	states  *blobs.States
}

// ReadAt implements io.ReaderAt for a complete blob.
func (d *blobData) ReadAt(p []byte, off int64) (int, error) {
	if d.session.hidden() {
		return 0, fs.ErrNotExist
	}
	return d.session.file.File().ReadAt(p, off)
}

// Close does nothing, because the session owns the file.
func (d *blobData) Close() error { return nil }

// State implements transfer.Arriving.
func (d *blobData) State(ctx context.Context, chunks int) (transfer.State, error) {
	state, err := d.states.After(ctx, chunks)
	if err != nil {
		err = errInterrupted
	}
	return transfer.State(state), err
}

// ReadSome implements transfer.Arriving.
func (d *blobData) ReadSome(_ context.Context, p []byte, off int64) (n int, err error) {
	if _, err = d.reader.Seek(off, io.SeekStart); err == nil {
		n, err = d.reader.Read(p)
	}
	if (n == 0 && err != nil) || d.session.hidden() {
		return 0, errInterrupted
	}
	return n, nil
}

// errInterrupted is what peers see instead of a download's error, which may quote an origin's
// response or a signed URL.
var errInterrupted = errors.New("the server's own download has failed")
