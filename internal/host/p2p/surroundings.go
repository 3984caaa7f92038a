package p2p

import (
	"context"
	"net/netip"
	"reflect"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// MaxLocalPeers is the number of other clients that a client dials when it has lost its routers.
const MaxLocalPeers = 16

// surroundings holds a node's records.Surroundings. The slices are never modified in place.
type surroundings struct {
	mu      sync.Mutex
	current records.Surroundings
	saved   records.Surroundings
}

// loadSurroundings loads and returns the surroundings of the previous run.
func (n *Node) loadSurroundings() records.Surroundings {
	s, err := n.saved.LoadSurroundings(n.jobs.Context())
	if err != nil {
		logger.Warnw("cannot load the saved addresses", "error", err)
	}
	s.Peers = s.Peers[:min(len(s.Peers), MaxLocalPeers)]
	n.surroundings.current, n.surroundings.saved = s, s
	return s
}

// updateSurroundings applies a change, and persists the result if it is new.
func (n *Node) updateSurroundings(change func(*records.Surroundings)) {
	s := &n.surroundings
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.current)
	if reflect.DeepEqual(s.current, s.saved) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	if err := n.saved.SaveSurroundings(ctx, s.current); err != nil {
		logger.Warnw("cannot save the addresses", "error", err)
		return
	}
	s.saved = s.current
}

// saveOwnAddrs persists the addresses and the role by which the neighbors know this node.
func (n *Node) saveOwnAddrs() {
	own, client := n.traversal.DirectAddrs(), n.IsClient()
	n.updateSurroundings(func(s *records.Surroundings) { s.Addrs, s.Client = own, client })
}

// wasClient reports whether this node was a client when it last had neighbors.
func (n *Node) wasClient() bool {
	n.surroundings.mu.Lock()
	defer n.surroundings.mu.Unlock()
	return n.surroundings.current.Client
}

// ObservedNetwork returns the IP network in which this client's routers see it, or the zero Prefix.
func (n *Node) ObservedNetwork() netip.Prefix { return n.traversal.ObservedNetwork() }

// AddLocalPeers records clients that this client can probably dial. They displace earlier ones.
func (n *Node) AddLocalPeers(ids []idspace.ID) {
	before := n.localPeers()
	peers := slices.Clone(before)
	for _, id := range ids {
		r := n.book.Record(id)
		if !r.NeedsRouters() {
			continue
		}
		info := peer.AddrInfo{ID: peer.ID(r.Peer), Addrs: slices.DeleteFunc(records.AddrsOf(r), addrs.IsRelayed)}
		if i := slices.IndexFunc(peers, func(p peer.AddrInfo) bool { return p.ID == info.ID }); i >= 0 {
			peers[i] = info
		} else {
			peers = append(peers[max(0, len(peers)-MaxLocalPeers+1):], info)
		}
	}
	if !reflect.DeepEqual(peers, before) {
		n.updateSurroundings(func(s *records.Surroundings) { s.Peers = peers })
	}
}

func (n *Node) localPeers() []peer.AddrInfo {
	n.surroundings.mu.Lock()
	defer n.surroundings.mu.Unlock()
	return n.surroundings.current.Peers
}

// connectedClients returns some clients to which this host has a direct connection. They may be
// far away, so they are too few to displace all local peers.
func (n *Node) connectedClients() (ids []idspace.ID) {
	for _, p := range n.host.Network().Peers() {
		id := records.IDOf(p)
		if n.book.Record(id).NeedsRouters() && n.host.Network().Connectedness(p) == network.Connected {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, idspace.Compare)
	return ids[:min(len(ids), MaxLocalPeers/2)]
}

// watchFormerAddrs tells the bootstrapper which of its former addresses this host has given up.
func (n *Node) watchFormerAddrs(former, current []multiaddr.Multiaddr) {
	gone := slices.DeleteFunc(former, func(a multiaddr.Multiaddr) bool { return addrs.IsRelayed(a) || multiaddr.Contains(current, a) })
	n.bootstrap.WatchAddrs(n.self, gone)
}
