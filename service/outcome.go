package service

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/internal/service/mux"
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
			c.replica.Responded(wait, time.Now(), isError)
		} else {
			c.replica.Abandon(wait)
		}
	}
}

// report passes the outcome of the call to the picker. ctx is the caller's. A missed deadline
// counts as a failure, and a cancellation as nothing.
func (c call) report(ctx context.Context, err error) {
	switch {
	case err == nil:
		c.succeeded()
	case ctx.Err() == context.Canceled, errors.Is(err, mux.Draining):
	case ctx.Err() == nil && errors.As(err, new(dialError)):
		c.refused()
	default:
		c.failed()
	}
}

// reportConn passes the outcome of a closed connection to the picker. Its protocol is unknown, so
// any data from the replica counts as a success.
func (c call) reportConn(conn *mux.Conn) {
	if conn.Failed() || (conn.Unanswered() && !c.accompanies()) {
		c.failed()
	} else {
		c.succeeded()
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
	p := c.replica.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.picker.Report(&c.replica.State, time.Now(), replicas.Success)
	p.picker.Succeeded(c.replica)
}

func (c call) refused() {
	p := c.replica.pool
	p.update(func() { p.awaitReturn(p.picker.BackOff(c.replica, time.Now(), replicas.Declining)) })
}

func (c call) failed() {
	p := c.replica.pool
	p.update(func() { p.awaitReturn(p.picker.Failed(c.replica, time.Now(), time.Since(c.began))) })
}

// awaitReturn arranges for the replicas to be ranked again after an ejection, if there is one.
func (p *pool) awaitReturn(ejection time.Duration) {
	if ejection > 0 {
		p.updateAfter(ejection)
	}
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
