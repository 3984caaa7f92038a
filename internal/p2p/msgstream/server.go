package msgstream

import (
	"bufio"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// drainGrace is how long a draining server waits for the client to end the stream, after the last
// handler has returned.
const drainGrace = 2 * time.Second

// A Handler handles the messages of one stream.
type Handler interface {
	// Accept sets accepted[i] if batch[i] may be delivered. It runs once for all messages that have
	// arrived together, so it may do a costly check.
	Accept(batch []Message, accepted []bool)
	// Start starts to handle m in another goroutine, which must call reply exactly once, with nil to
	// send nothing. It returns a function that cancels the handler, or nil to refuse m instead.
	Start(m Message, reply func(*Reply)) context.CancelFunc
}

// server is the receiving end of a message stream.
type server struct {
	handler  Handler
	draining context.Context
	out      *writer
	inFlight atomic.Int32
	running  job.Tracker
	leases   leases
}

// Serve receives messages from s until the stream ends, resets it, and returns the cause. Once
// draining is done, it refuses new messages and asks the client to end the stream.
func Serve(draining context.Context, s Stream, h Handler) error {
	sv := &server{handler: h, draining: draining, out: newWriter(), leases: leases{byID: map[uint64]lease{}}}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { sv.out.run(s) })
	wg.Go(func() { sv.drain(ctx) })
	defer wg.Wait()
	defer s.Reset()
	defer sv.out.close()
	defer cancel()

	r := bufio.NewReaderSize(s, readBufferSize)
	var batch []Message
	for {
		s.SetReadDeadline(time.Now().Add(silenceTimeout))
		var err error
		if batch, err = sv.readBatch(r, batch[:0]); err != nil {
			return err
		}
		sv.dispatch(batch)
		clear(batch)
	}
}

// readBatch reads one frame, and those that have fully arrived with it. It handles pings and
// cancellations, and appends messages to batch.
func (sv *server) readBatch(r *bufio.Reader, batch []Message) ([]Message, error) {
	for range MaxInFlight {
		f, err := readFrame(r)
		if err != nil {
			return nil, err
		}
		switch f.typ {
		case typeMessage:
			m, err := f.message()
			if err != nil {
				return nil, err
			}
			batch = append(batch, m)
		case typeCancel:
			batch = slices.DeleteFunc(batch, func(m Message) bool { return m.ID == f.id })
			sv.leases.release(f.id)
		case typePing:
			pong := frame{typ: typePong}
			if sv.leases.renew(f.id) {
				pong.id = f.id
			}
			sv.out.put(pong)
		}
		if !format.Buffered(r) {
			break
		}
	}
	return batch, nil
}

func (sv *server) dispatch(batch []Message) {
	if len(batch) == 0 {
		return
	}
	accepted := make([]bool, len(batch))
	sv.handler.Accept(batch, accepted)
	for i, m := range batch {
		accepted[i] = accepted[i] && sv.start(m)
	}
	for i, m := range batch { // Refusals can block, and must not delay the accepted messages.
		if !accepted[i] {
			sv.out.put(frame{typ: typeRefusal, id: m.ID})
		}
	}
}

// start passes m to the handler, and reports whether it did.
func (sv *server) start(m Message) bool {
	id, task := m.ID, sv.running.Begin()
	if sv.inFlight.Add(1) <= MaxInFlight && sv.draining.Err() == nil && sv.leases.grant(m, sv.handler, func(r *Reply) {
		defer sv.leases.release(id)
		defer sv.running.End(task)
		defer sv.inFlight.Add(-1) // Only now, so that the limit covers replies that wait for room.
		switch {
		case r == nil:
		case r.Declined:
			sv.out.put(frame{typ: typeDeclined, id: id})
		case r.Error != "":
			sv.out.put(frame{typeError, id, []byte(r.Error)})
		default:
			sv.out.put(frame{typeReply, id, r.Payload})
		}
	}) {
		return true
	}
	sv.inFlight.Add(-1)
	sv.running.End(task)
	return false
}

// drain ends the stream gracefully once the server is draining. The client normally resets it,
// because only the client knows when no message is in transit.
func (sv *server) drain(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-sv.draining.Done():
		sv.out.put(frame{typ: typeDrain})
		sv.running.Wait(ctx)
		job.Sleep(ctx, drainGrace)
		sv.out.close()
	}
}
