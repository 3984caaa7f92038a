package wire

// Feature is a set of optional protocol features, as bits of Hello.features and
// NodeRecord.features. They are listed in docs/protocol.md §9.
//
// If a feature adds data that an older peer cannot safely ignore, that data is sent only to nodes
// whose record advertises the feature (see Understands). To add a feature, define a constant here,
// include it in Features, and add it to the table in the specification. Never reuse a bit.
type Feature uint64

// Optional features.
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
)

// Features is the set of all features that this version supports.
const Features = Brief | LateAcks | ConfirmedStreams | SharedSecrets | ClientMulticasts | EarlyJoins | Runs | RelayedMulticasts | Witnesses

// Understands reports whether the record advertises all features in f.
func (r *NodeRecord) Understands(f Feature) bool { return Feature(r.GetFeatures())&f == f }
