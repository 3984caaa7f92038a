package wire

// Feature is a set of protocol features, as bits of Hello.features and NodeRecord.features. They
// are listed in docs/protocol/README.md §9.
//
// To add a feature, define a constant here, include it in Features but not in Required, and add it
// to the table in the specification. Send its data only to nodes whose record advertises it. Never
// reuse a bit.
type Feature uint64

const (
	// Required is the set of features without which a peer is refused.
	Required Feature = 1<<9 - 1
	// Sealing means that the node opens sealed messages.
	Sealing Feature = 1 << 9
	// Features is the set of features that this node advertises.
	Features = Required | Sealing
)

// Has reports whether the node advertises f. r may be nil.
func (r *NodeRecord) Has(f Feature) bool { return Feature(r.GetFeatures())&f == f }
