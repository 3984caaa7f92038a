// Package recovery decides how a node gets into its overlay, and how it gets back
// (docs/protocol/membership.md §5.10 and §5.13, docs/design/membership.md#recovery). A Machine
// turns events and time into actions: look up the seeds, join, found an overlay, search for a lost
// contact, merge, or change the node's role. It does no I/O. Package rejoin performs its actions on
// a libp2p host, and the simulator performs them too.
//
//   - decide.go: when a node joins, founds an overlay, gives up or changes its role. Start here.
//   - policy.go: the choices that the owner has.
//   - machine.go, actions.go: the inputs and the outputs.
//   - contacts.go: the table of the nodes that may lead into the overlay.
//   - addresses.go: which of a contact's addresses to try next.
//   - search.go: which lost contact to look for next, and when.
//   - seeds.go: when to look up the seeds, and what to make of the result.
//   - join.go, role.go: carrying out the decisions.
//   - outage.go: a client that has lost its routers.
//   - restart.go: a member that dials its former neighbors.
//   - standalone.go: a node that is an overlay of one until it meets another.
//   - dialed.go: the peers that the program has dialed.
//   - admission.go: a locked overlay.
//   - evidence.go: what package absence needs to know.
//
// Invariants: at most one Operation is in flight. Only a request, a change of role or the start of
// an outage dials outside the budget of package dial. The table of contacts is bounded.
package recovery
