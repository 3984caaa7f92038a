package wire

// Feature is something that not every node of this version of the protocol understands: a bit of
// Hello.features and NodeRecord.features (docs/protocol.md §9 has the table).
//
// What a peer may not ignore is sent only to a node whose record Understands it. A new feature
// is a constant here, a part of Features, and a row of that table; its bit is never used again.
type Feature uint64

// The features.
const (
	Brief    Feature = 1 << iota // records without what the message says anyway (brief.go)
	LateAcks                     // an Ack may wait for other frames, and be for several envelopes
)

// Features are all features that this version understands.
const Features = Brief | LateAcks

// Understands reports whether the node of the record understands all of f.
func (r *NodeRecord) Understands(f Feature) bool { return Feature(r.GetFeatures())&f == f }
