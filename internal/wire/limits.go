package wire

import "time"

// Limits of what a peer may send (docs/protocol.md §3.2). A message beyond one is refused whole.
const (
	MaxFrame    = 256 << 10  // bytes of a frame, its length prefix aside
	MaxBody     = 248 << 10  // bytes of the body of a routed envelope, which grows on its way
	MaxPayload  = 64 << 10   // bytes of an application's payload, or of its reply
	MaxValueKey = 128        // bytes of the key of a value
	MaxValue    = 12 << 10   // bytes of a value: an IPNS record has 10 KiB at most
	MaxHops     = 32         // nodes on the path of a routed envelope
	MaxEarlier  = 256        // envelopes that one acknowledgement names beside the latest
	MaxNotes    = 64         // lines in its explanation
	MaxRefs     = 256        // short references in one message
	MaxDead     = 8          // short references to the dead in one message
	MaxRecords  = 64         // signed records in one message
	MaxRecord   = 4 << 10    // bytes of one signed record
	MaxKey      = 600        // bytes of the public key in it: RSA of 4096 bits; more costs too much to check
	MaxAddrs    = 24         // addresses in a node record
	MaxApp      = 128        // bytes of an application's name
	MaxNetwork  = 64         // bytes of a network's name
	MaxZone     = 128        // bytes of a zone label
	SpanSize    = 16 + 8 + 1 // bytes of a span's name: its trace, itself, flags
	MaxError    = 1 << 10    // bytes of an application's error text
	MaxExclude  = 4          // nodes that a routed envelope asks to ignore
	MaxRoots    = 16         // salts of an object
	MaxGuests   = 16         // guests in one answer
	MaxRouters  = 4          // routers of a client
	MaxFound    = 16         // replicas in one answer
	MaxNearest  = 8          // nodes nearest to the key that one answer names

	MaxBranches = 2048  // branches in one message, or names of such
	MaxPrints   = 8192  // prints of pointers in one message
	MaxLaid     = 256   // pointers in one deposit, beside those in parts
	MaxParts    = 64    // parts of batches in one deposit
	MaxDoors    = 8     // neighbors of a server by which it is reached
	MaxItems    = 12288 // objects and hashes in one list of a batch; so many fit into a frame

	MaxAnswers    = 64        // unmerged answers in one message
	MaxAnswerSize = 128 << 10 // bytes of all of them
	MaxUnanswered = 64        // parts without an answer that one message names
	MaxMerged     = 8 << 10   // bytes of a merged value, without its clocks
	MaxClocks     = 256       // its writers
	MaxMembers    = 7         // members of a register
	MaxRecent     = 64        // updates that a register remembers
	MaxRegister   = 48 << 10  // bytes of its value
	MaxServers    = 1024      // servers that one answer names, and messages that one question does
	MaxGone       = 16        // dead nodes that one multicast names

	MaxAttributes     = 16  // attributes of a node
	MaxAttributeName  = 32  // bytes
	MaxAttributeValue = 128 // bytes

	MaxWitnesses = 3 // nodes that a question about a hole visits
	MaxNamed     = 4 // nodes in the answer to it
)

// MaxAckWait is the most that counts of the time for which a peer says that it has kept an
// acknowledgement back. So it cannot seem much nearer than it is.
const MaxAckWait = 4 * time.Millisecond
