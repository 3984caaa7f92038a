// Package register implements linearizable registers with CASPaxos, and leader election on top of
// them (docs/protocol/extensions.md §7.10). A register has an explicit set of members. The overlay
// only carries the messages: roots play no part, because each side of a partition has its own.
//
// An [Acceptor] runs on each member. A [Register] is a proposer, and can run on any node. A change
// has three steps:
//
//  1. Prepare: a majority promises to refuse lower ballots, and returns its accepted states.
//  2. The proposer edits the state with the highest ballot.
//  3. Accept: a majority accepts the new state and also promises the next ballot, so that the
//     proposer's next change can skip the first step.
//
// The member set is part of the state, and changes by joint consensus: first majorities of both the
// old and the new members accept the change, then the new members continue alone. A proposer that
// discovers a different member set restarts with that set, and one whose members do not respond
// looks them up again (members.go).
//
// A [Member] wraps the Acceptor of a node. Without a state of a register, it abstains until the
// other members have ruled out that it has voted with an earlier datastore, or have restored its
// record (admission.go). Members read each other's records, so that this also happens while a
// register is idle, and they stop voting on a register that exists twice (checker.go).
//
// Each update has a random ID, and the state lists the most recent IDs, so that an update with an
// unknown outcome can be retried without being applied twice.
//
// Invariants: a member replies only after persisting its promise or state. A ballot never has two
// states. Every accepted state is either accepted by a majority of the previous state's members, or
// replaced.
package register
