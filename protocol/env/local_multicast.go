package env

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The local messages that only package multicast receives.

// MulticastRequest sends Payload to every node whose ID begins with the first Digits digits of
// Prefix. If Question is set, the replies of the handlers are collected.
type MulticastRequest struct {
	Question bool
	Call     Call
	Prefix   idspace.ID
	Digits   int
	App      string
	Payload  []byte
	Signed   bool
	Deadline mono.Time
}

// Insert is sent by membership to ask multicast to announce the joining node Node. The announcement
// goes to all nodes that share the first Digits digits of its ID, because they need it in their
// tables (JSAC §III-C). Multicast responds with Inserted.
type Insert struct {
	Node      idspace.ID
	Digits    int
	Insertion *wire.Insertion
}

// InsertingDone is membership's response to Inserting. Either this node has added the joining node
// to its tables and sent it the pointers that it must store, or this node does not need the joining
// node. Failed is set if the insertion did not complete.
type InsertingDone struct {
	Spread uint64
	Failed bool
}

func (*MulticastRequest) local() {}
func (*Insert) local()           {}
func (*InsertingDone) local()    {}
