package p2p

import (
	"bufio"
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// openTimeout bounds opening a stream on an open connection.
	openTimeout = 5 * time.Second
	// writeTimeout is how long a peer may take to accept one write.
	writeTimeout = 15 * time.Second
	// closeTimeout is how long a closing writer tries to send what still waits.
	closeTimeout = 500 * time.Millisecond
	// writeBuffer is how many bytes of waiting batches are gathered into one write.
	writeBuffer = 8 << 10
)

// writeBuffers are shared, because hundreds of writers wait while few write.
var writeBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, writeBuffer) }}

// writer is the goroutine that owns the stream of a link. It opens the stream and writes what is
// queued.
type writer struct {
	*Node
	link     *link
	stream   *outStream
	hello    []byte        // the first frame, until it is written
	answered atomic.Bool   // the peer has accepted the protocol
	broken   chan struct{} // closed when the stream has ended
	reason   error         // why it has ended; read it after broken is closed
}

// run is the writer's goroutine.
func (w *writer) run() {
	if err := w.open(); err != nil {
		w.counts.limit(err)
		w.linkFailed(w.link, err)
		w.mailbox.Put(lostTask{link: w.link})
		return
	}
	if err := w.write(); err != nil {
		w.stream.Reset()
		w.linkFailed(w.link, err)
		w.mailbox.Put(lostTask{link: w.link, answered: w.answered.Load(), supplanted: isSupplanted(err), refused: isProtocolRefused(err)})
		return
	}
	if w.stream.Conn().IsClosed() { // the loop has heard of it first
		<-w.broken
		w.linkFailed(w.link, w.reason)
		return
	}
	w.close()
}

// open opens the stream and prepares the hello.
func (w *writer) open() error {
	dialed, err := w.conns.connect(w.link)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(w.jobs.Context(), openTimeout)
	defer cancel()
	w.stream, err = w.conns.openStream(ctx, w.link.peer, w.linkProtocol)
	if err != nil {
		return err
	}
	if w.hello, err = wire.AppendFrame(nil, w.selfRecord.Hello(version, w.link.knownRecord, w.senders.takeOurStamp(w.link.peer, w.book.Generation(w.link.id)))); err != nil {
		w.stream.Reset()
		return err
	}
	w.broken = make(chan struct{})
	if !w.jobs.Go(w.watchEnd) {
		w.stream.Reset()
		return context.Canceled // the node closes
	}
	w.mailbox.Put(openedTask{w.link, w.stream.Conn(), dialed})
	return nil
}

// watchEnd waits until the peer ends the stream. The peer never sends anything on it.
func (w *writer) watchEnd() {
	defer close(w.broken)
	if _, w.reason = w.stream.Read(nil); w.reason != nil { // reads only the answer to the negotiation
		return
	}
	w.answered.Store(true)
	if _, w.reason = io.ReadFull(w.stream, make([]byte, 1)); w.reason == nil { // io.Discard would hold 8 KiB
		w.reason = io.ErrClosedPipe
	}
}

// write sends batches. It returns nil when the link is not needed any more, or the error with
// which the stream broke.
func (w *writer) write() error {
	for {
		select {
		case <-w.link.queue.wake:
		case <-w.broken:
			return w.reason
		case <-w.link.removed:
			return nil
		case <-w.jobs.Done():
			return nil
		}
		if err := w.send(func() time.Time { return time.Now().Add(writeTimeout) }); err != nil {
			return err
		}
	}
}

// send writes all that is queued, at once if it fits the buffer. It calls until before each
// batch for the time by which the peer must accept it. There is no limit for all of them
// together, because more may be queued while it writes.
func (w *writer) send(until func() time.Time) error {
	out := writeBuffers.Get().(*bufio.Writer)
	out.Reset(w.stream)
	defer func() {
		out.Reset(nil)
		writeBuffers.Put(out)
	}()
	w.stream.SetWriteDeadline(until())
	out.Write(w.hello) // an error comes back from what follows
	w.hello = nil
	for batches := w.link.queue.next(); len(batches) > 0; batches = w.link.queue.next() {
		for i, b := range batches {
			w.stream.SetWriteDeadline(until())
			if _, err := out.Write(b.data); err != nil {
				w.discard(batches[i:])
				return err
			}
			w.counts.framesOut.Add(uint64(b.frames))
			w.counts.bytesOut.Add(uint64(len(b.data)))
			freeBuffer(b.data)
		}
	}
	if out.Buffered() > 0 {
		w.counts.flushes.Add(1)
	}
	return out.Flush()
}

// discard counts batches that could not be written.
func (w *writer) discard(batches []batch) {
	for _, b := range batches {
		w.counts.drops.addN(linkLost, uint64(b.frames))
	}
}

// close sends what is left and ends the stream. It does not wait for the negotiation, which is
// over by now or will never be.
func (w *writer) close() {
	end := time.Now().Add(closeTimeout)
	if w.send(func() time.Time { return end }) != nil {
		w.stream.Reset()
		return
	}
	w.stream.Stream.Close()
}

// outStream is a stream that this node has opened. The protocol is negotiated along with the
// first bytes. Waiting for the peer's answer, or for identify as the host's own NewStream does,
// would cost each new link another round trip.
type outStream struct {
	network.Stream
	negotiated io.ReadWriteCloser
}

func (s *outStream) Read(b []byte) (int, error)  { return s.negotiated.Read(b) }
func (s *outStream) Write(b []byte) (int, error) { return s.negotiated.Write(b) }

// Close ends the stream in both directions.
func (s *outStream) Close() error {
	// Closing waits for the end of the negotiation, which the peer may delay.
	s.SetReadDeadline(time.Now().Add(openTimeout))
	return s.negotiated.Close()
}

// CloseWrite tells the peer that nothing more will follow.
func (s *outStream) CloseWrite() error {
	s.Write(nil) // sends the negotiation if nothing was written
	return s.Stream.CloseWrite()
}
