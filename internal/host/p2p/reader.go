package p2p

import (
	"bufio"
	"context"
	"errors"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// helloTimeout is how long a new stream may take for its first frame.
	helloTimeout = 10 * time.Second
	// readBuffer is how much of a stream is read ahead, in bytes.
	readBuffer = 1 << 10
	// maxBadRecords is how many messages with a bad record get a peer cut off and refused for a
	// while.
	maxBadRecords = 5
)

// reader reads one stream of a peer. It decodes and checks frames, and passes them to the loop
// in their order.
type reader struct {
	*Node
	sender    *sender
	stream    network.Stream
	buffered  *bufio.Reader
	ctx       context.Context
	cancel    func() // ends ctx and what belongs to it
	streamErr error  // the error of the stream itself
	frame     []byte // the last frame; its memory is reused
	reserved  int    // memory that is reserved for frame, in bytes
}

// accept serves a stream that a peer has opened. Hundreds of readers wait for their peers, and Go
// keeps stacks of 4 KiB for them, not 8, if they wait with few and small frames on the stack. So a
// reader has a goroutine of its own: the one in which libp2p calls accept has used a kilobyte.
func (n *Node) accept(s network.Stream) {
	if !n.jobs.Go(func() { n.read(s) }) {
		s.ResetWithError(network.StreamShutdown)
	}
}

func (n *Node) read(s network.Stream) {
	if r := n.newReader(s); r != nil {
		r.end(r.run())
	}
}

// newReader returns the reader of a stream, nil if the peer may not send.
func (n *Node) newReader(s network.Stream) *reader {
	src, err := n.senders.admit(s)
	if err != nil {
		n.rejectStream(s, err)
		return nil
	}
	ctx, cancel := context.WithCancel(n.jobs.Context())
	// A closing node must not wait for a peer's next frame.
	stop := context.AfterFunc(ctx, func() { s.ResetWithError(network.StreamShutdown) })
	r := &reader{Node: n, sender: src, stream: s, ctx: ctx, cancel: func() { stop(); cancel() }}
	r.buffered = bufio.NewReaderSize(r, readBuffer)
	return r
}

// end closes the stream. An error means a fault of the peer or a limit of the host.
func (r *reader) end(err error) {
	r.cancel()
	last := r.senders.remove(r.sender, r.stream)
	if err != nil {
		r.rejectStream(r.stream, err)
	} else {
		r.stream.Close()
	}
	if last {
		r.mailbox.Put(streamEndedTask{r.sender.id})
	}
}

// rejectStream resets a stream because of err, and counts that. Some faults have the peer
// refused for a while.
func (n *Node) rejectStream(s network.Stream, err error) {
	f := &fault{why: faultMalformed, code: network.StreamProtocolViolation, cause: err}
	errors.As(err, &f)
	s.ResetWithError(f.code)
	p := s.Conn().RemotePeer()
	if f.shuns() {
		n.senders.bans.Ban(p, n.cfg.Backoff)
		n.warnUnreadable(p, f)
	}
	n.counts.limit(err)
	n.reportFault(f.why, records.IDOf(p))
}

// reportFault counts a fault of a peer. It tells observers only if the loop has time.
func (n *Node) reportFault(why string, peer idspace.ID) {
	n.counts.faults.add(why)
	n.mailbox.TryPut(reportTask{&env.Dropped{Why: why, Peer: peer}})
}

// Read reads from the stream, and keeps its error.
func (r *reader) Read(b []byte) (int, error) {
	n, err := r.stream.Read(b)
	if err != nil {
		r.streamErr = err
	}
	return n, err
}

// run reads the stream to its end. An error means a fault of the peer or a limit of the host.
func (r *reader) run() error {
	if err := limits.Reserve(r.stream); err != nil {
		return &fault{faultLimit, network.StreamResourceLimitExceeded, err}
	}
	hello, err := r.readHello()
	if err != nil || hello == nil {
		return err
	}
	r.senders.setCurrent(r.sender, r.stream, r.book.Generation(r.sender.id), hello.Known())
	for m, size := wire.Message(hello), len(r.frame); ; {
		if !r.deliver(m, size) {
			return nil
		}
		r.buffered.Peek(1) // waits here, see accept. An error comes back from next
		if m, size, err = r.next(); m == nil {
			return err
		}
		if m.Kind() == wire.KindHello {
			return violation(faultHello, nil)
		}
	}
}

// readHello reads and checks the first frame, which must be a hello. It returns neither hello
// nor error if the stream has ended before.
func (r *reader) readHello() (*wire.Hello, error) {
	r.stream.SetReadDeadline(time.Now().Add(helloTimeout))
	defer r.stream.SetReadDeadline(time.Time{})
	err := r.readFrame()
	switch {
	case err == nil:
	case isTimeout(r.streamErr):
		return nil, violation(faultSlowHello, nil)
	default:
		return nil, r.faultOf(err)
	}
	m, err := wire.Decode(r.frame)
	if err != nil {
		return nil, violation(faultNoHello, err)
	}
	hello, ok := m.(*wire.Hello)
	switch {
	case !ok:
		return nil, violation(faultNoHello, nil)
	case hello.Network != r.cfg.Network:
		return nil, violation(faultForeign, nil)
	case hello.Version != version:
		r.conflict(r.sender.peer, int(hello.Version))
		return nil, violation(faultVersion, nil)
	}
	return hello, r.checkHelloRecord(hello)
}

// checkHelloRecord checks that the record in a hello is the peer's own, and its certificate. A
// hello may leave the record out if this node has it.
func (r *reader) checkHelloRecord(hello *wire.Hello) error {
	if hello.Record == nil {
		known := r.book.Record(r.sender.id)
		if known == nil {
			return violation(faultNoRecord, nil)
		}
		return r.admit(known.Admission)
	}
	if err := r.verifier.Verify(r.ctx, hello.Record, r.sender.throttle); errors.Is(err, records.ErrOtherNetwork) {
		return violation(faultForeign, err)
	} else if err != nil {
		return violation(faultRecord, err)
	}
	rec, err := hello.Record.Node()
	if err != nil || rec.ID() != r.sender.id {
		return violation(faultRecord, err)
	}
	return r.admit(rec.Admission)
}

// admit takes the certificate of the peer, or returns the fault for which the peer is refused.
func (r *reader) admit(certificate *wire.SignedRecord) error {
	if err := r.refuse(certificate, r.sender.peer); err != nil {
		return err
	}
	r.senders.setCertificate(r.sender, certificate)
	return nil
}

func isTimeout(err error) bool {
	var t interface{ Timeout() bool }
	return errors.As(err, &t) && t.Timeout()
}

// next returns the next valid message and its size. It returns neither message nor error if the
// stream has ended.
func (r *reader) next() (wire.Message, int, error) {
	for {
		if err := r.readFrame(); err != nil {
			return nil, 0, r.faultOf(err)
		}
		if err := r.sender.throttle.AwaitFrame(r.ctx); err != nil {
			return nil, 0, nil // the node is closing
		}
		m, err := wire.Decode(r.frame)
		if errors.Is(err, wire.ErrUnknown) {
			r.reportFault(faultUnknown, r.sender.id)
			continue
		}
		if err != nil {
			return nil, 0, violation(faultMalformed, err)
		}
		if err := r.verifier.VerifyMessage(r.ctx, m, r.sender.throttle); err != nil {
			if r.ctx.Err() != nil {
				return nil, 0, nil
			}
			r.reportFault(faultBad, r.sender.id)
			if !checkedBySender(m) {
				continue
			}
			if r.sender.badRecords.Add(1) >= maxBadRecords {
				return nil, 0, violation(faultForged, err)
			}
			continue
		}
		return m, len(r.frame), nil
	}
}

// checkedBySender reports whether an honest peer has checked the records in m before sending it.
// Replies are passed on unchecked. So a neighbor must not be cut off for a reply that somebody
// else has forged.
func checkedBySender(m wire.Message) bool {
	switch m := m.(type) {
	case *wire.WitnessReply:
		return false
	case *wire.Routed:
		return !m.Reply
	}
	return true
}

// readFrame reads one frame into r.frame. It reserves memory for large ones.
func (r *reader) readFrame() (err error) {
	if cap(r.frame) > maxReusedBuffer {
		r.frame = nil
		r.stream.Scope().ReleaseMemory(r.reserved)
		r.reserved = 0
	}
	r.frame, err = wire.ReadFrame(r.buffered, r.frame)
	if err != nil {
		return err
	}
	r.counts.framesIn.Add(1)
	r.counts.bytesIn.Add(uint64(len(r.frame)))
	if more := cap(r.frame) - r.reserved; more > limits.StreamMemory {
		if err := r.stream.Scope().ReserveMemory(more, network.ReservationPriorityMedium); err != nil {
			return &fault{faultLimit, network.StreamResourceLimitExceeded, err}
		}
		r.reserved += more
	}
	return nil
}

// faultOf returns the peer's fault if reading ended with one, nil if the stream has just ended.
func (r *reader) faultOf(err error) error {
	switch {
	case errors.As(err, new(*fault)):
		return err
	case r.streamErr == nil && errors.Is(err, wire.ErrTooLarge):
		return violation(faultTooLarge, err)
	case r.streamErr == nil:
		return violation(faultMalformed, err)
	case r.streamErr == io.EOF && err != io.EOF:
		return violation(faultCutOff, err)
	}
	return nil
}

// deliver passes a message to the loop when the peer's queue has room for it. Nothing overtakes a
// hello, and a goodbye overtakes nothing: a sign of life after it would bring the peer back.
func (r *reader) deliver(m wire.Message, size int) bool {
	a := mailbox.Frame{From: r.sender.id, Message: m, Size: size, Flow: r.sender.share}
	kind, frames := m.Kind(), r.mailbox.Frames
	if isQuick(kind) {
		a.Flow = r.sender.quick
	}
	if (kind == wire.KindLeave || kind == wire.KindUnlink) && !frames.Drain(r.ctx, r.sender.quick) {
		return false
	}
	return frames.Put(r.ctx, a, r.sender.throttle.TakeChecks()) && (kind != wire.KindHello || frames.Drain(r.ctx, a.Flow))
}

// isQuick reports whether messages of a kind take little time, while somebody waits for them.
func isQuick(k wire.Kind) bool {
	return k == wire.KindRouted || k == wire.KindAck || k == wire.KindBeacon || k == wire.KindBeaconAck
}
