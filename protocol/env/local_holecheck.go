package env

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The local messages that only package holecheck receives.

// HoleCandidateResult is sent by membership to holecheck with the result of probing a candidate for
// an empty slot of the neighbor map. Even a live candidate may not be added to the tables, because
// the candidate or this node may be at its link limit.
type HoleCandidateResult struct {
	Peer  idspace.ID
	Alive bool
	By    idspace.ID // if Peer does not respond to this node: a node that can reach it
}

// OutOfReach is sent by membership to holecheck when Peer is alive but unreachable from this node.
type OutOfReach struct {
	Peer        idspace.ID
	WasNeighbor bool
}

func (*HoleCandidateResult) local() {}
func (*OutOfReach) local()          {}
