// Package holecheck guards against wrong roots (docs/adr/0012-holes-are-witnessed.md). When this
// node seems to be the root of a key, the route has passed over empty slots of its neighbor map.
// Before it answers, the Asker asks a witness, another node close to each of these holes, whether
// a node lives there after all. It need not ask about holes on the covered span of the leaf set.
//
// Tapestry has nothing of the kind: there a hole is believed. The two differ only while a map is
// wrong.
//
// A node that the witness names is not believed either. It goes to the gate of package membership,
// and the request goes on once the gate has admitted it. A hole that was found empty is not asked
// about again for a while: longer each time, as long as the map does not change at its level.
//
// The Asker also answers the questions of others (on_witness.go).
//
// Invariants: at most one question per hole is under way; the number of remembered holes is
// bounded; a question ends after Config.Witnesses silent witnesses at the latest.
//
// Layer 5: imports routing and below; package node alone imports it.
package holecheck
