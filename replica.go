package tapestry

import (
	"bytes"
	"slices"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// replicaOf converts r to the public type. An unreadable node record is reported to the caller: its
// signature is valid, so the fault lies with the server itself.
func (n *Node) replicaOf(r env.Replica) (Replica, error) {
	at := Replica{ID: r.Server, RTT: r.RTT, Measured: r.Measured}
	if r.Left > 0 {
		at.Expires = time.Now().Add(r.Left)
	}
	if r.Record == nil { // The server is this node.
		return at, nil
	}
	s, err := n.servers.decode(r)
	if err != nil {
		return at, &OpError{Op: "locate", ID: r.Server, Err: err}
	}
	at.Zone, at.Peer = s.record.Zone, peer.AddrInfo{ID: s.peer.ID, Addrs: slices.Clone(s.peer.Addrs)}
	for i, a := range at.Peer.Addrs {
		at.Peer.Addrs[i] = slices.Clone(a) // The caller may modify it.
	}
	return at, nil
}

// maxDecodedServers is the capacity of a serverCache.
const maxDecodedServers = 64

// A serverCache holds the decoded node records of recently used servers, because parsing their
// addresses is a large part of a call's CPU time. It is safe for concurrent use.
type serverCache struct {
	entries *lru.Cache[ID, *decodedServer]
}

// A decodedServer is immutable.
type decodedServer struct {
	signed *wire.SignedRecord
	record *wire.NodeRecord
	peer   peer.AddrInfo
}

func newServerCache() serverCache {
	entries, _ := lru.New[ID, *decodedServer](maxDecodedServers) // Fails only for a size below 1.
	return serverCache{entries}
}

// decode decodes r.Record, which must not be nil.
func (c serverCache) decode(r env.Replica) (*decodedServer, error) {
	if s, ok := c.entries.Get(r.Server); ok && bytes.Equal(s.signed.Payload, r.Record.Payload) && bytes.Equal(s.signed.PublicKey, r.Record.PublicKey) {
		return s, nil
	}
	record, err := r.Record.Node()
	if err != nil {
		return nil, err
	}
	info, err := addrInfo(record)
	if err != nil {
		return nil, err
	}
	s := &decodedServer{r.Record, record, info}
	c.entries.Add(r.Server, s)
	return s, nil
}
