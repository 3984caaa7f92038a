package wire

// Feature is a set of protocol features, as bits of Hello.features and NodeRecord.features. They
// are listed in docs/protocol.md §9.
//
// To add a feature, define a constant here, include it in Features but not in Required, and add it
// to the table in the specification. Send its data only to nodes whose record advertises it. Never
// reuse a bit.
type Feature uint64

// The features.
const (
	Brief             Feature = 1 << iota // short records, which omit redundant fields (brief.go)
	LateAcks                              // delayed Acks, each of which may acknowledge several envelopes
	ConfirmedStreams                      // direct streams whose acceptance the server confirms
	SharedSecrets                         // the stream reset codes for a missing or wrong proof of a secret
	ClientMulticasts                      // as a client, the node accepts multicasts from its routers
	EarlyJoins                            // the node joins without waiting for a hand-over
	Runs                                  // key ranges of runs, in place of their pointers
	RelayedMulticasts                     // multicasts between two nodes through a common neighbor
	Witnesses                             // iterative queries for several keys, which may be routed
	Sealing                               // the node opens sealed messages
)

// Required is the set of features without which a peer is refused.
const Required = Brief | LateAcks | ConfirmedStreams | SharedSecrets | ClientMulticasts | EarlyJoins | Runs | RelayedMulticasts | Witnesses

// Features is the set of features that this node advertises.
const Features = Required | Sealing

// Has reports whether the node advertises f. r may be nil.
func (r *NodeRecord) Has(f Feature) bool { return Feature(r.GetFeatures())&f == f }
