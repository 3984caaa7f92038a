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

// Surroundings holds a node's records.Surroundings, and persists every change. It has at most
// MaxLocalPeers peers, and never modifies a slice in place. It is safe for concurrent use.
type Surroundings struct {
	store *records.Store
	book  *records.Book

	mu      sync.Mutex
	current records.Surroundings
	saved   records.Surroundings
}

// load loads and returns the surroundings of the previous run.
func (s *Surroundings) load(ctx context.Context) records.Surroundings {
	former, err := s.store.LoadSurroundings(ctx)
	if err != nil {
		logger.Warnw("cannot load the saved addresses", "error", err)
	}
	former.Peers = former.Peers[:min(len(former.Peers), MaxLocalPeers)]
	s.current, s.saved = former, former
	return former
}

// update applies a change, and persists the result if it is new.
func (s *Surroundings) update(change func(*records.Surroundings)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.current)
	if reflect.DeepEqual(s.current, s.saved) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	if err := s.store.SaveSurroundings(ctx, s.current); err != nil {
		logger.Warnw("cannot save the addresses", "error", err)
		return
	}
	s.saved = s.current
}

// saveOwnAddrs persists the addresses and the role by which the neighbors know this node.
func (n *Node) saveOwnAddrs() {
	own, client := n.traversal.DirectAddrs(), n.IsClient()
	n.Surroundings.update(func(s *records.Surroundings) { s.Addrs, s.Client = own, client })
}

// wasClient reports whether this node was a client when it last had neighbors.
func (s *Surroundings) wasClient() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.Client
}

// ObservedNetwork returns the IP network in which this client's routers see it, or the zero Prefix.
func (n *Node) ObservedNetwork() netip.Prefix { return n.traversal.ObservedNetwork() }

// AddLocalPeers records clients that this client can probably dial. They displace earlier ones.
func (s *Surroundings) AddLocalPeers(ids []idspace.ID) {
	before := s.localPeers()
	peers := slices.Clone(before)
	for _, id := range ids {
		r := s.book.Record(id)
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
		s.update(func(r *records.Surroundings) { r.Peers = peers })
	}
}

func (s *Surroundings) localPeers() []peer.AddrInfo {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.Peers
}

// connectedClients returns some clients to which this host has a direct connection. They may be
// far away, so they are too few to displace all local peers.
func (cn *connector) connectedClients() (ids []idspace.ID) {
	for _, p := range cn.host.Network().Peers() {
		id := records.IDOf(p)
		if cn.book.Record(id).NeedsRouters() && cn.host.Network().Connectedness(p) == network.Connected {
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
