package rejoin

import (
	"context"
	"reflect"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// MaxLocalPeers is the number of other clients that a client dials when it has lost its routers.
const MaxLocalPeers = 16

// Surroundings holds a node's records.Surroundings, and persists every change. It has at most
// MaxLocalPeers peers, and never modifies a slice in place. It is safe for concurrent use.
type Surroundings struct {
	store *records.Store
	book  *records.Book
	stale job.Signal // the connected clients may have changed
	first sync.Once  // for the first peer of this run

	mu      sync.Mutex
	current records.Surroundings
	saved   records.Surroundings
}

// LoadSurroundings loads the surroundings of the previous run.
func LoadSurroundings(ctx context.Context, store *records.Store, book *records.Book) *Surroundings {
	former, err := store.LoadSurroundings(ctx)
	if err != nil {
		logger.Warnw("cannot load the saved addresses", "error", err)
	}
	former.Peers = former.Peers[:min(len(former.Peers), MaxLocalPeers)]
	return &Surroundings{store: store, book: book, stale: job.NewSignal(), current: former, saved: former}
}

// Restore completes cfg with the surroundings of the previous run. A former client begins as an
// interim member, and stays one unless it finds the overlay.
func (s *Surroundings) Restore(cfg *recovery.Config) {
	cfg.FormerAddresses, cfg.WasClient = addressesOf(s.current.Addrs), s.current.Client
	switch {
	case cfg.Mode == recovery.AlwaysClient:
		cfg.Role = recovery.Client
	case cfg.Mode == recovery.Auto && cfg.WasClient && len(s.current.Peers) > 0:
		cfg.Role = recovery.Interim
	}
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

// SaveOwn persists the addresses and the role by which the neighbors know this node.
func (s *Surroundings) SaveOwn(own []multiaddr.Multiaddr, client bool) {
	s.update(func(r *records.Surroundings) { r.Addrs, r.Client = own, client })
}

// notePeer persists, in the background, that the node has had a peer.
func (s *Surroundings) notePeer(jobs *job.Group) {
	save := func() { s.update(func(r *records.Surroundings) { r.HadPeer = true }) }
	s.first.Do(func() { jobs.Go(save) })
}

// AddLocalPeers records clients that this client can probably dial. They displace earlier ones.
func (d *Driver) AddLocalPeers(ids []idspace.ID) {
	if d.cfg.Surroundings.add(ids) {
		d.setLocalPeers()
	}
}

// setLocalPeers passes the local peers to the machine, and makes them dialable.
func (d *Driver) setLocalPeers() {
	var ids []idspace.ID
	for _, p := range d.cfg.Surroundings.localPeers() {
		id := records.IDOf(p.ID)
		ids = append(ids, id)
		if r := d.cfg.Book.Record(id); r == nil || r.NeedsRouters() { // The record may expire.
			d.cfg.Book.AddSeed(p)
		}
	}
	d.report(func(m *recovery.Machine, _ mono.Time) { m.SetLocalPeers(ids) })
}

// watchLocalPeers adds the clients to which a client is connected, until the node closes.
func (d *Driver) watchLocalPeers() {
	for job.Sleep(d.cfg.Jobs.Context(), minSaveInterval) {
		select {
		case <-d.cfg.Surroundings.stale:
		case <-d.cfg.Jobs.Done():
		}
		if d.client.Load() || d.CutOff() {
			d.AddLocalPeers(d.connectedClients())
		}
	}
}

// add reports whether the local peers have changed.
func (s *Surroundings) add(ids []idspace.ID) bool {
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
	changed := !reflect.DeepEqual(peers, before)
	if changed {
		s.update(func(r *records.Surroundings) { r.Peers = peers })
	}
	return changed
}

func (s *Surroundings) localPeers() []peer.AddrInfo {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.Peers
}

// connectedClients returns some clients to which this host has a direct connection. They may be
// far away, so they are too few to displace all local peers.
func (d *Driver) connectedClients() (ids []idspace.ID) {
	for _, p := range d.cfg.Host.Peers() {
		id := records.IDOf(p)
		if d.cfg.Book.Record(id).NeedsRouters() && d.cfg.Host.Connectedness(p) == network.Connected {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, idspace.Compare)
	return ids[:min(len(ids), MaxLocalPeers/2)]
}
