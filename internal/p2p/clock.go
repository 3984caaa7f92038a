package p2p

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// clock is a node's monotonic clock. It starts at one second, because mono.Time 0 means "never".
type clock struct{ start time.Time }

func newClock() clock { return clock{time.Now().Add(-time.Second)} }

func (c clock) now() mono.Time { return mono.Time(time.Since(c.start)) }

// of converts wall-clock time to the node's monotonic time.
func (c clock) of(t time.Time) mono.Time { return mono.Time(t.Sub(c.start)) }

// WallTime converts the node's monotonic time to wall-clock time.
func (n *Node) WallTime(t mono.Time) time.Time { return n.clock.at(t) }

// at converts the node's monotonic time to wall-clock time.
func (c clock) at(t mono.Time) time.Time { return c.start.Add(time.Duration(t)) }
