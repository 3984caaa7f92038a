package service

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// A call is a connection or a request that counts toward the load of a replica.
type call struct {
	replica *replica
	link    *link
	began   time.Time
	mode    openMode
}

// open opens a connection, and reports whether the replica has accepted it.
func (c call) open(ctx context.Context) (*mux.Conn, error) {
	conn, err := c.link.open(ctx, c.mode)
	if err != nil {
		c.report(ctx, err)
		return nil, err
	}
	p := c.replica.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.picker.Report(&c.replica.State, time.Now(), replicas.Success)
	return conn, nil
}

// await records that the call waits for its first response, at most until deadline unless that is
// zero. The result ends the wait.
func (c call) await(deadline time.Time) (end func(responded, isError bool)) {
	p, now := c.replica.pool, time.Now()
	timeout := tapestry.DefaultTimeout
	if !deadline.IsZero() {
		timeout = deadline.Sub(now)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	wait := c.replica.Await(now, timeout)
	return func(responded, isError bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if responded {
			p.picker.Responded(c.replica, wait, time.Now(), isError)
		} else {
			c.replica.Abandon(wait)
		}
	}
}

// report passes the outcome of the call to the picker. ctx is the caller's. A missed deadline
// counts as a failure, and a cancellation as nothing; see canceled.
func (c call) report(ctx context.Context, err error) {
	switch {
	case err == nil:
		c.succeeded()
	case ctx.Err() == context.Canceled, errors.Is(err, mux.Draining):
		c.inconclusive()
	case ctx.Err() == nil && errors.As(err, new(dialError)):
		c.refused()
	case ctx.Err() != nil:
		c.timedOut()
	default:
		c.failed()
	}
}

// followConn passes the outcome of a connection to the picker when it is closed, and then ends the
// call and releases the pool. The protocol is unknown, so any data from the replica is a success.
func (c call) followConn(conn *mux.Conn) {
	var timedOut atomic.Bool
	conn.OnWait = func(deadline time.Time) func(responded, isError bool) {
		end := c.await(deadline)
		return func(responded, isError bool) {
			timedOut.Store(!responded && !time.Now().Before(deadline))
			end(responded, isError)
		}
	}
	conn.OnClose = func() {
		switch unanswered := conn.Unanswered(); {
		case unanswered && timedOut.Load():
			c.timedOut()
		case conn.Failed() || (unanswered && !c.accompanies()):
			c.failed()
		default:
			c.succeeded()
		}
		c.end()
		c.replica.pool.release()
	}
}

// accompanies reports whether affinity ties the call to another that is still open. It may then
// need no answer, as with a request to cancel a query.
func (c call) accompanies() bool {
	p := c.replica.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.picker.Affinity && c.replica.InFlight() > 1
}

func (c call) succeeded() {
	p, now := c.replica.pool, time.Now()
	p.mu.Lock()
	p.picker.Succeeded(c.replica, now)
	mayReturn := !c.replica.Healthy(now)
	p.mu.Unlock()
	if mayReturn {
		p.update(func() {})
	}
}

func (c call) inconclusive() {
	p := c.replica.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.picker.Inconclusive(c.replica)
}

func (c call) refused() {
	p := c.replica.pool
	p.update(func() {
		if pause := p.picker.Declined(c.replica, c.began, replicas.Call{Now: time.Now()}); pause > 0 {
			p.updateAfter(pause)
		}
	})
}

func (c call) failed()   { c.record(c.replica.pool.picker.Failed) }
func (c call) timedOut() { c.record(c.replica.pool.picker.TimedOut) }

// canceled reports that the caller has stopped waiting for the first response.
func (c call) canceled() { c.record(c.replica.pool.picker.Canceled) }

func (c call) record(result func(r *replica, began, now time.Time)) {
	c.replica.pool.update(func() { result(c.replica, c.began, time.Now()) })
}

// end must be called once for each call.
func (c call) end() {
	p := c.replica.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	c.replica.Done()
	if c.link.status.Draining {
		c.link.http.CloseIdleConnections() // The call may have begun just before the link was retired.
	}
}
