// Package register keeps values on which a few named members agree (CASPaxos; docs/protocol.md
// §7.10). The overlay only carries the messages: who is root of what does not matter, since in a
// partition each half has roots of its own.
//
// An Acceptor is a member's memory. A Register is a caller, who need not be a member. To change the
// value it
//
//  1. prepares: a majority of the members promises to refuse lower ballots, and says what it has;
//  2. changes the value that was accepted under the highest ballot;
//  3. has a majority accept that, and promise the next ballot at the same time. So the next change
//     of the same caller needs only this step.
//
// The members are part of the value. A change of the members has two steps: first majorities of the
// old and of the new members have to agree on it, then the new ones go on alone. Whoever finds
// other members than it has asked begins again with those.
//
// Each update has a number, and the value remembers the latest. So an update whose fate was unclear
// is not made twice.
//
// Invariants: a member answers only when its disk has what it says; a ballot never has two states;
// every accepted state was accepted by a majority of the members of the state before it, or is
// replaced.
//
// It is in layer 7: the root package imports it.
package register
