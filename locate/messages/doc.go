// Package messages delivers application messages to a node, to the root of a key, or to the nearest
// server of an object (JSAC §III-A: RouteToNode, RouteToObject; the Common API's forward and
// deliver). The Carrier handles both outgoing and incoming messages.
//
// In the paper, a message follows pointers hop by hop and may be delivered twice. Here a message to
// an object is delivered at most once. A lookup finds the nearest servers, and the message is
// addressed to one of them by its exact ID. The next server is tried only after a refusal that
// proves non-delivery. After a timeout, the caller is told that the message may have been
// delivered. Hops use their pointers only to find a short route to the chosen server (hint.go). The
// server detects and ignores duplicates (dedup.go). If a hop appears to drop the message, the
// sender contacts the server directly (direct.go).
//
// A private message is sealed, so that only its destination can read it (seal.go).
//
// The caller chooses among the servers (env.Choice), and the Carrier remembers nothing about them.
//
// The caller can allow duplicate delivery in two ways. A raced message to an object skips the
// lookup, and is sent toward all roots in parallel (race.go). A repeated message to a key is resent
// until a reply arrives (repeat.go).
//
// Sends wait in lanes, one per destination and application, while the destination's handlers are
// busy (lane.go). A send with a long deadline polls its destination (poll.go), and a canceled
// one cancels its handlers (cancel.go).
//
// Invariants: every send ends exactly once, no later than its deadline; a send has at most one
// attempt in flight, unless duplicates are allowed; every delivered message gets at most one reply;
// the numbers of sends and of messages being handled are bounded.
//
// The router may deliver a reply before Route returns. So after routing a message, a method must
// check that its send still exists before using it.
package messages
