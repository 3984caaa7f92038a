// Package tapestrytest runs an overlay in memory, for testing programs that use tapestry.
//
// The nodes are real ones, but their hosts use no sockets. A test sets the round-trip times between
// zones, and can kill and restart nodes or partition the network:
//
//	o := tapestrytest.NewOverlay()
//	defer o.Close()
//	o.SetRTT("eu", "us", 80*time.Millisecond)
//	server, client := o.Add("eu"), o.Add("us")
//	…
//	o.Kill(server)
//
// An Overlay works in real time, and in a [testing/synctest] bubble, where timeouts of minutes pass
// in milliseconds. The network models latency, flow control and connection timeouts, but neither
// packet loss nor bandwidth. Node IDs are the same in every run.
//
// As in [net/http/httptest], functions panic instead of returning errors.
package tapestrytest

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/memnet"
)

// joinTimeout bounds the join of a node.
const joinTimeout = time.Minute

// defaultRTT applies to the pairs of zones for which SetRTT was not called.
const defaultRTT = 2 * time.Millisecond

// An Overlay is a set of nodes on an in-memory network. It is safe for concurrent use.
type Overlay struct {
	opts []tapestry.Option
	net  *memnet.Network

	mu      sync.Mutex
	running []*run                                            // oldest first
	runs    map[weak.Pointer[tapestry.Node]]weak.Pointer[run] // includes stopped nodes; see register
	added   int                                               // number of calls of Add
	zones   []string                                          // by host index
	rtts    map[[2]string]time.Duration                       // by pair of zones
}

// A run is one node, from its start until it is killed or closed.
type run struct {
	member
	index int // identifies the host in the network
	host  host.Host
	node  *tapestry.Node
}

// A member is what a node keeps across restarts.
type member struct {
	key  crypto.PrivKey
	zone string
	opts []tapestry.Option
}

// NewOverlay returns an overlay without nodes. opts apply to every node. The caller must call
// [Overlay.Close].
func NewOverlay(opts ...tapestry.Option) *Overlay {
	o := &Overlay{opts: slices.Clone(opts), runs: map[weak.Pointer[tapestry.Node]]weak.Pointer[run]{}, rtts: map[[2]string]time.Duration{}}
	o.net = memnet.New(o.latency)
	return o
}

// Add starts a node in a zone, which may be empty, and returns it when it has joined. The node has
// an in-memory datastore, unless opts set another.
func (o *Overlay) Add(zone string, opts ...tapestry.Option) *tapestry.Node {
	o.mu.Lock()
	o.added++
	seed := binary.BigEndian.AppendUint64(make([]byte, ed25519.SeedSize-8), uint64(o.added))
	o.mu.Unlock()
	key, err := crypto.UnmarshalEd25519PrivateKey(ed25519.NewKeyFromSeed(seed))
	must(err)
	defaults := []tapestry.Option{tapestry.WithZone(zone), tapestry.WithDatastore(dssync.MutexWrap(datastore.NewMapDatastore()))}
	return o.start(member{key, zone, slices.Concat(defaults, o.opts, opts)}, o.addHost(zone))
}

// Kill stops a node as a power failure would: its peers get no notice, and must detect the failure
// by timeouts. The node writes nothing more to its datastore. To stop a node gracefully, use
// [tapestry.Node.Shutdown].
func (o *Overlay) Kill(n *tapestry.Node) {
	r := o.runOf(n)
	o.net.Crash(r.index)
	stack.Of(n).Overlay.ReleaseStore()
	r.host.Network().Close() // The node would wait for its neighbors to learn that it closes.
	o.stop(r)
}

// Restart starts a successor of n with the same ID, options and datastore, at a new address. It
// first kills n, if that is still running. The new node has only the handlers that
// [tapestry.WithSetup] registers, which it does before the node joins.
func (o *Overlay) Restart(n *tapestry.Node) *tapestry.Node {
	r := o.runOf(n)
	o.Kill(n)
	index := o.addHost(r.zone)
	o.net.JoinPartition(index, r.index)
	return o.start(r.member, index)
}

// Partition moves the given nodes to a network of their own. All traffic between them and the other
// nodes is silently dropped until [Overlay.Heal].
func (o *Overlay) Partition(nodes ...*tapestry.Node) {
	var hosts []int
	for _, n := range nodes {
		hosts = append(hosts, o.runOf(n).index)
	}
	o.net.Partition(hosts...)
}

// Heal ends all partitions.
func (o *Overlay) Heal() { o.net.HealPartitions() }

// SetRTT sets the round-trip time between the nodes of two zones, or within a zone if a equals b.
// It also applies to open connections. The default is 2 ms.
func (o *Overlay) SetRTT(a, b string, rtt time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rtts[[2]string{a, b}] = rtt
	o.rtts[[2]string{b, a}] = rtt
}

// Host returns the libp2p host of a node.
func (o *Overlay) Host(n *tapestry.Node) host.Host { return o.runOf(n).host }

// Close stops all nodes and their hosts.
func (o *Overlay) Close() {
	var stopping sync.WaitGroup
	for _, r := range o.listRunning() {
		stopping.Go(func() { o.stop(r) })
	}
	stopping.Wait()
}

func (o *Overlay) start(m member, index int) *tapestry.Node {
	addr := multiaddr.StringCast(fmt.Sprintf("/ip4/11.%d.%d.1/udp/4160/quic-v1", index>>8, index&0xff))
	h, err := libp2p.New(
		libp2p.Identity(m.key), libp2p.ListenAddrs(addr), libp2p.Transport(o.net.Transport(index, addr)),
		libp2p.DisableIdentifyAddressDiscovery(), // It would block on real time in a bubble.
		libp2p.DisableMetrics(), libp2p.DisableRelay(), tapestry.HostOptions(tapestry.DefaultMaxLinks), withoutAutoNATService)
	must(err)
	n, err := tapestry.New(h, m.opts...)
	if err != nil {
		h.Close()
		must(err)
	}
	o.register(&run{m, index, h, n})
	ctx, cancel := context.WithTimeout(context.Background(), joinTimeout)
	defer cancel()
	must(n.Join(ctx, o.seed(index)...))
	return n
}

// withoutAutoNATService turns off dial-backs, which a network without NATs does not need. A failed
// one outlives its host, and would make a synctest bubble panic.
func withoutAutoNATService(cfg *libp2p.Config) error {
	cfg.EnableService = false
	return nil
}

// register adds a run. Restart and Host need it after the node has stopped, but only while the
// caller holds the node. So the node keeps the run alive, through its host's peerstore, and not o.
func (o *Overlay) register(r *run) {
	must(r.host.Peerstore().Put(r.host.ID(), "tapestrytest", r))
	o.mu.Lock()
	defer o.mu.Unlock()
	o.running = append(o.running, r)
	o.runs[weak.Make(r.node)] = weak.Make(r)
}

// seed returns the oldest active member that the given host can reach, if there is one.
func (o *Overlay) seed(index int) []peer.AddrInfo {
	for _, r := range o.listRunning() {
		if r.node.State() == tapestry.StateActive && o.net.Send(index, r.index) && r.node.Status().Mode != tapestry.ModeClient.String() {
			return []peer.AddrInfo{*host.InfoFromHost(r.host)}
		}
	}
	return nil
}

func (o *Overlay) listRunning() []*run {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.running)
}

func (o *Overlay) runOf(n *tapestry.Node) *run {
	o.mu.Lock()
	defer o.mu.Unlock()
	r := o.runs[weak.Make(n)].Value()
	if r == nil || r.node != n { // The comparison keeps n, and so r, alive until here.
		panic("tapestrytest: the node does not belong to this overlay")
	}
	return r
}

// addHost returns the index of a new host in a zone.
func (o *Overlay) addHost(zone string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.zones = append(o.zones, zone)
	return len(o.zones) - 1
}

// latency returns the one-way delay between two hosts.
func (o *Overlay) latency(from, to int) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	if rtt, ok := o.rtts[[2]string{o.zones[from], o.zones[to]}]; ok {
		return rtt / 2
	}
	return defaultRTT / 2
}

func (o *Overlay) stop(r *run) {
	r.node.Close()
	r.host.Close()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.running = slices.DeleteFunc(o.running, func(other *run) bool { return other == r })
}

func must(err error) {
	if err != nil {
		panic(fmt.Errorf("tapestrytest: %w", err))
	}
}
