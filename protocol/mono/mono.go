// Package mono defines the monotonic time that protocol code uses. A Time counts nanoseconds since
// an epoch chosen by p2p or the simulator.
//
// Protocol code gets the time from env.Env.Now and never reads a clock. Times of different nodes
// must not be compared.
package mono

import "time"

// Time is a monotonic timestamp in nanoseconds. Some fields use the zero Time to mean "never".
type Time int64

// Add returns t+d.
func (t Time) Add(d time.Duration) Time { return t + Time(d) }

// Sub returns the duration t-u.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t - u) }

// Before reports whether t is earlier than u.
func (t Time) Before(u Time) bool { return t < u }

// String formats t as a duration since the epoch, truncated to microseconds, for traces.
func (t Time) String() string { return time.Duration(t).Truncate(time.Microsecond).String() }
