package p2p

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// clock measures the time of one node. It begins at one second, because the time 0 means never.
type clock struct{ start time.Time }

func newClock() clock { return clock{time.Now().Add(-time.Second)} }

func (c clock) now() mono.Time { return mono.Time(time.Since(c.start)) }

// of converts a time of day to the node's time.
func (c clock) of(t time.Time) mono.Time { return mono.Time(t.Sub(c.start)) }

// When converts the node's time t to a time of day.
func (n *Node) When(t mono.Time) time.Time { return n.clock.at(t) }

// at converts the node's time t to a time of day.
func (c clock) at(t mono.Time) time.Time { return c.start.Add(time.Duration(t)) }
