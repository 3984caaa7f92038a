package mux

import (
	"context"
	"time"
)

// Release 0.3.0 has only version 1 of the protocol; see Config.Version1.

// awaitPongAfter reports whether the server gets what was sent until t. Version 1 has no acks.
func (s *Session) awaitPongAfter(ctx context.Context, t time.Time) bool {
	for !t.IsZero() && !s.status.AliveAt.After(t) {
		if s.err != nil || ctx.Err() != nil {
			return s.endTimer != nil && s.outage == nil && ctx.Err() == nil // The server has seen the end.
		}
		s.main.probeNow.Notify()
		s.flushed.Wait()
	}
	return true
}
