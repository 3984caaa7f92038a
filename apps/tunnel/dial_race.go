package tunnel

import (
	"context"
	"slices"
	"time"
)

// A dialRace runs the dials of several backends for one caller. It ends all calls but the winner's.
type dialRace struct {
	ctx     context.Context
	cancel  context.CancelFunc
	pending []*call // oldest first
	results chan dialResult
}

type dialResult struct {
	call *call
	conn *backendConn // nil if the dial has failed
}

func newDialRace(ctx context.Context) *dialRace {
	ctx, cancel := context.WithCancel(ctx)
	return &dialRace{ctx: ctx, cancel: cancel, results: make(chan dialResult)}
}

func (r *dialRace) start(c *call) {
	r.pending = append(r.pending, c)
	go func() { r.results <- dialResult{c, c.dial(r.ctx)} }()
}

// wait returns the winner, or nil once the latest dial has failed or used up its head start.
func (r *dialRace) wait() (winner *backendConn) {
	latest := r.pending[len(r.pending)-1]
	timeout := time.After(latest.headStart)
	for winner == nil && slices.Contains(r.pending, latest) {
		select {
		case result := <-r.results:
			if result.conn == nil {
				result.call.end()
			} else {
				overtaken := r.pending[:slices.Index(r.pending, result.call)]
				reportSlow(overtaken)
			}
			r.pending = without(r.pending, result.call)
			winner = result.conn
		case <-timeout:
			return nil
		}
	}
	return winner
}

// stop cancels the pending dials, and waits for them.
func (r *dialRace) stop() {
	r.cancel()
	for range r.pending {
		result := <-r.results
		if result.conn != nil {
			result.conn.Close()
		}
		result.call.end()
	}
}

// reportSlow records that calls are abandoned in favor of another backend or replica.
func reportSlow(calls []*call) {
	for _, c := range calls {
		c.refused()
		c.failed() // Each attempt delays a caller, so it counts as a failure.
		if c.backend.config.Load().Check == checkPassive {
			c.backend.checkNow.Notify() // The dial was too slow to show whether the backend is up.
		}
		if time.Since(c.began) >= slowDialDelay {
			c.report(func(*backendPicker) { c.backend.lastSlow = time.Now() })
		}
	}
}
