package kademlia

import (
	"github.com/tapestry-dolr/tapestry/internal/sim/model"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

type (
	find struct {
		rpc       uint64
		from      model.Peer // implied by the connection, so not counted in Size
		target    idspace.ID
		providers bool
	}
	found struct {
		rpc     uint64
		closer  []model.Peer
		servers []model.Addr
	}
	addProvider struct {
		from model.Peer
		key  idspace.ID
	}
)

// Message sizes in bytes of libp2p's DHT. A peer is a 38-byte ID with one or two addresses. A
// request has a 34-byte key. In a measurement with go-libp2p-kad-dht, a lookup of 29 RPCs took 37
// kB, 1.28 kB each.
const (
	peerSize    = 60
	requestSize = 42
)

func (m find) Kind() string {
	if m.providers {
		return "get-providers"
	}
	return "find-node"
}

func (found) Kind() string       { return "closer-peers" }
func (addProvider) Kind() string { return "add-provider" }
func (find) Size() int           { return requestSize }
func (m found) Size() int        { return requestSize + peerSize*(len(m.closer)+len(m.servers)) }
func (addProvider) Size() int    { return requestSize + peerSize }
