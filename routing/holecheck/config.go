package holecheck

import "time"

const (
	// relayedTTL is how long requests are relayed to a node in a hole before the hole is checked
	// again. If the node fails, its neighbors detect that within this time.
	relayedTTL = 5 * time.Second
	maxChecks  = 512 // cached checks
)

// The constants of docs/protocol/README.md §10.
const (
	// WitnessTimeout is the timeout for a witness's reply, including any forwarding of the query.
	// A distant witness gets twice its RTT.
	WitnessTimeout = 750 * time.Millisecond
	// Witnesses is the number of witnesses that are queried, one after another, before a check
	// gives up with an indeterminate result.
	Witnesses = 2
	// ProbeTimeout is the timeout for probing the nodes that a witness has reported.
	ProbeTimeout = 5 * time.Second
	// RetryInterval is how soon a hole may be checked again after an unsatisfactory result: either
	// no witness gave a usable reply, or the hole contains a live node that could not be added to
	// the neighbor map.
	RetryInterval = time.Second
	// MinEmptyTTL is the initial TTL of an "empty" result. The TTL doubles, up to MaxEmptyTTL,
	// each time the hole is found empty again, and is reset when the map changes at the hole's
	// level.
	MinEmptyTTL = 30 * time.Second
	MaxEmptyTTL = 8 * time.Minute
)
