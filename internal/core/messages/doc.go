// Package messages carries application messages: to a node, to the root of a key, or to the
// nearest server of an object (JSAC §III-A: RouteToNode, RouteToObject; the Common API's forward
// and deliver). The Carrier does it, for messages that begin here and for those that arrive.
//
// In the paper a message follows pointers hop by hop, and may be delivered twice. Here a message
// to an object is delivered at most once. A locate finds the nearest servers. The message goes to
// one of them by its exact ID, and to the next one only after a refusal which proves that nothing
// was delivered. After silence the caller is told that the message may have been delivered. On its
// way to the server the message follows pointers, as in the paper (lead.go). The server remembers
// what it has got, so that it ignores copies (taken.go).
//
// Two kinds of message may be delivered more than once, if the caller allows it. A raced message
// to an object skips the locate: copies go towards all roots at once (race.go). A message to a key
// is repeated while no answer comes (repeat.go).
//
// Invariants: every send ends exactly once, at its deadline at the latest; a send has at most one
// attempt under way, unless it may be delivered more than once; every message that the application
// gets is answered at most once; the numbers of sends and of messages with the application are
// bounded.
//
// The router may answer a message before Route returns. So no method uses a send after it has
// routed a message of it, unless it checks that the send is still there.
//
// Layer 5: imports routing's Upcall and pointers; package node wires it.
package messages
