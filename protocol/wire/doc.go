// Package wire defines the messages that nodes exchange, their framing and their limits.
// The specification is docs/protocol/README.md, and the schema is wire.proto.
//
// A frame on a link has this format:
//
//	uvarint length | Frame, a protobuf message with exactly one field
//
// The number of that field is the Kind, and its value is the message. A node counts and skips
// frames of unknown kinds, so that later versions can add kinds. The main kinds are:
//
//	Hello                    first frame of a link: version, features, network, sender's record
//	Beacon, BeaconAck        liveness, RTT, and the sender's use of the link
//	Unlink                   closes the link in both directions
//	Leave                    announces a graceful leave
//	LeafSet, Row             periodic table exchange, as short references
//	RecordRequest, Records   full node records on demand
//	Routed, Ack              a request or reply in transit; its per-hop acknowledgement
//
// Decode validates the sizes of IDs and the lengths of lists, so state machines can use a decoded
// message without further checks. It does not verify signatures: the caller must verify the records
// that Signed returns.
//
// Invariants: Decode(AppendFrame(m)) equals m. Decode never panics, and never allocates more than a
// small multiple of the size of its input.
package wire

//go:generate go run -C ../../.ci/tools ./protogen ../../protocol/wire/wire.proto
