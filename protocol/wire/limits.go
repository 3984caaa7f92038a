package wire

import "time"

// Limits on messages from peers (docs/protocol/README.md §3.2). A message that exceeds any limit is
// rejected entirely.
const (
	MaxFrame    = 256 << 10  // bytes in a frame, excluding the length prefix
	MaxBody     = 248 << 10  // bytes in a Routed body; leaves room for the envelope to grow en route
	MaxPayload  = 64 << 10   // bytes in an application's payload or reply
	MaxValueKey = 128        // bytes in the key of a value
	MaxValue    = 12 << 10   // bytes in a value; an IPNS record has at most 10 KiB
	MaxHops     = 32         // nodes on the path of a routed envelope
	MaxEarlier  = 256        // envelopes that one Ack acknowledges in addition to the latest
	MaxNotes    = 64         // entries in the route trace of an envelope
	MaxRefs     = 256        // short references in one message
	MaxDead     = 8          // short references to dead nodes in one message
	MaxRecords  = 64         // signed records in one message
	MaxRecord   = 4 << 10    // bytes in one signed record
	MaxKey      = 600        // bytes in a public key; fits RSA-4096, larger keys are too slow to verify
	MaxAddrs    = 24         // addresses in a node record
	MaxApp      = 128        // bytes in an application name
	MaxNetwork  = 64         // bytes in a network name
	MaxZone     = 128        // bytes in a zone label
	SpanSize    = 16 + 8 + 1 // bytes in a tracing span context: trace ID, span ID, flags
	MaxError    = 1 << 10    // bytes in an application's error text
	MaxExclude  = 4          // nodes that a routed envelope excludes from routing
	MaxRoots    = 16         // salts of an object
	PassSize    = 100        // bytes of NodeRecord.pass
	MaxGuests   = 16         // delegated providers (guests) in one response
	MaxRouters  = 4          // routers of a client
	MaxFound    = 16         // replicas in one lookup query or response
	MaxNearest  = 8          // nodes closest to the key in one lookup response

	MaxBranches = 2048  // pointer-set summaries (Branch) or their names in one message
	MaxPrints   = 8192  // pointer fingerprints in one message
	MaxLaid     = 256   // pointers in one Deposit message, excluding those in batch parts
	MaxParts    = 64    // batch parts in one Deposit message
	MaxDoors    = 8     // relay neighbors of a server
	MaxItems    = 12288 // objects and hashes in one list of a batch; sized to fit in a frame

	MaxAnswers    = 64        // unmerged replies in one MulticastAck
	MaxAnswerSize = 128 << 10 // total bytes of the replies in one MulticastAck
	MaxUnanswered = 64        // unresponsive subtrees listed in one message
	MaxMembers    = 7         // nodes that replicate one register
	MaxRecent     = 64        // recent update IDs in the state of a register
	MaxRegister   = 48 << 10  // bytes in the value of a register
	MaxServers    = 1024      // servers in one ServersReply, and message IDs in one ServersMessage
	MaxDigests    = 127       // further streams in one ServersGossip
	MaxGone       = 16        // dead nodes listed in one multicast

	MaxClocks      = 1 << 15  // clocks (one per writer) in a MergedValue
	MaxValuePage   = 48 << 10 // bytes of a value in one message
	MaxMergedValue = 1 << 20  // bytes in an encoded MergedValue; writes have lower limits

	MaxAttributes     = 16  // attributes of a node
	MaxAttributeName  = 32  // bytes in an attribute name
	MaxAttributeValue = 128 // bytes in an attribute value

	MaxWitnesses = 3 // nodes that a hole check query visits
	MaxNamed     = 4 // nodes named in the reply to a hole check query
)

// MaxAckWait is the longest time for which a peer may claim to have delayed an acknowledgement.
// That delay is subtracted from RTT samples, so without a limit a peer could appear much closer
// than it is.
const MaxAckWait = 4 * time.Millisecond
