package env

import "github.com/tapestry-dolr/tapestry/protocol/mono"

// Priority says how much depends on a dial. Higher priorities go first.
type Priority uint8

// The priorities of dials.
const (
	Background Priority = iota // it looks for a contact, and waits for the budget
	Optional                   // it may improve a table; see Unaffordable
	Announced                  // many nodes learn of its target together, so it may be staggered
	Required                   // correct routing depends on it
	Awaited                    // a caller waits for it
)

// ConnState is the progress of a link's connection.
type ConnState uint8

// The states of a connection. From Queued on, the link holds each message until it is delivered or
// the link is lost.
const (
	Untracked    ConnState = iota // there is no link, or one that may lose messages
	Unaffordable                  // there is no connection, and no Optional dial should be made
	Queued                        // the dial waits for its turn
	Dialing
	Open
)

// Conn is what the transport knows about the link to a node.
type Conn struct {
	State ConnState
	Since mono.Time // since when the link has dropped nothing
	// Packets counts the packets from the peer's process, including acknowledgements and data that
	// waits for a retransmission. It is 0 if the transport does not count them.
	Packets uint64
}

// Holds reports whether the link is certain to deliver what was sent when its state was earlier,
// unless it is lost. A second copy would only queue behind the first.
func (c Conn) Holds(earlier Conn) bool {
	return c.State >= Queued && earlier.State >= Queued && c.Since == earlier.Since
}
