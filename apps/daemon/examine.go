package daemon

import (
	"context"
	"math"
	"os"
	"runtime/metrics"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/doctor"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
)

// maxProbes is the number of neighbors that are asked to dial this node back.
const maxProbes = 5

// An examiner takes the readings of the host and its network.
type examiner struct {
	cfg      *config.Config // of the start
	settings *atomic.Pointer[settings]
	host     host.Host
	node     *tapestry.Node
	examined atomic.Pointer[doctor.Daemon] // the latest readings
}

// Examine collects the readings that tapestry doctor checks.
func (a *api) Examine(ctx context.Context, _ control.ExamineRequest) (control.ExamineReply, error) {
	reply := a.d.examiner.examine(ctx, a.d.examiner.probeNeighbors(ctx, maxProbes))
	reply.MirrorAddress, reply.MirrorOrigins = strings.TrimPrefix(a.d.Mirror(), "http://"), a.d.cfg.MirrorOrigin
	return reply, nil
}

// examine adds the local readings to the results of the probes, and keeps them for hostConditions.
func (x *examiner) examine(ctx context.Context, members []control.Member) control.ExamineReply {
	cfg := *x.cfg
	if s := x.settings.Load(); s != nil { // A reload may have changed the seeds.
		cfg.Seed = s.plan.cfg.Seed
		cfg.SeedFile = s.plan.cfg.SeedFile
	}
	machine := Machine(cfg)
	for i, r := range machine.Routes {
		machine.Routes[i].Open = x.hasQUICConn(r.Seed)
	}
	reply := control.ExamineReply{
		Machine: machine, Process: x.process(), Mode: x.cfg.Mode,
		Announced: len(x.cfg.Announce) > 0, Members: members,
	}
	dialed := slices.ContainsFunc(reply.Members, func(m control.Member) bool { return m.Tried != nil })
	if ctx.Err() == nil && (dialed || len(reply.Members) == 0) { // Busy neighbors prove nothing.
		x.examined.Store(&doctor.Daemon{ExamineReply: reply, Status: control.StatusReply{Node: x.node.Status(), Addrs: seedAddrs(x.node)}})
	}
	return reply
}

// examinePeriodically repeats the probes of tapestry doctor, so that what they find becomes a
// condition without an operator. Each probe costs handshakes, so the intervals are long, and one
// neighbor is enough while nothing is suspicious.
func (x *examiner) examinePeriodically(ctx context.Context) {
	intervals := job.Backoff{Min: 2 * time.Minute, Max: 15 * time.Minute}
	for job.Sleep(ctx, job.Jitter(intervals.Next())) {
		var members []control.Member
		if !slices.ContainsFunc(x.examined.Load().Members, isSuspicious) {
			members = x.probeNeighbors(ctx, 1)
		}
		if len(members) == 0 || isSuspicious(members[0]) {
			members = x.probeNeighbors(ctx, maxProbes)
		}
		x.examine(ctx, members)
	}
}

// isSuspicious reports whether a probe has failed to prove that the ports and the clock are right.
func isSuspicious(m control.Member) bool {
	failed := slices.ContainsFunc(m.Tried, func(t control.Tried) bool { return t.Failure != "" })
	return failed || len(m.Tried) == 0 || m.Here || math.Abs(m.AheadS) > 1
}

// hostConditions judges the process's present use of resources, and the latest probes.
func (x *examiner) hostConditions() []health.Condition {
	readings := *x.examined.Load()
	readings.Process = x.process()
	if len(readings.Members) > 0 { // The node may have changed its mode since the probes.
		s := x.node.Status()
		readings.Status.Node.Mode, readings.Status.Node.Reachability = s.Mode, s.Reachability
	}
	readings.Status.Node.MaxLinks = x.cfg.MaxLinks
	return doctor.HostConditions(readings)
}

// Machine collects the readings of the host that do not need a running daemon.
func Machine(cfg config.Config) control.Machine {
	m := buffersOf(cfg)
	if !m.UDP {
		return m
	}
	for _, seed := range quicOnlySeeds(cfg) {
		if mtu, err := dialback.RouteMTU(seed); err == nil {
			m.Routes = append(m.Routes, control.Route{Seed: seed.String(), MTU: mtu})
		}
	}
	return m
}

// hasQUICConn reports whether the host has a UDP-based connection to the peer in addr.
func (x *examiner) hasQUICConn(addr string) bool {
	a, err := multiaddr.NewMultiaddr(addr)
	return err == nil && slices.ContainsFunc(x.host.Network().ConnsToPeer(peerOf(a)), func(c network.Conn) bool {
		return strings.Contains(c.RemoteMultiaddr().String(), "/udp/")
	})
}

func usesUDP(cfg config.Config) bool {
	return slices.ContainsFunc(cfg.Listen, func(a string) bool { return strings.Contains(a, "/udp/") })
}

// quicOnlySeeds returns the UDP addresses of the configured seeds that have no TCP address.
func quicOnlySeeds(cfg config.Config) (all []multiaddr.Multiaddr) {
	var seeds []bootstrap.Seed
	for _, text := range cfg.Seed {
		if s, err := bootstrap.Parse(text); err == nil {
			seeds = append(seeds, s)
		}
	}
	if cfg.SeedFile != "" {
		listed, _ := bootstrap.ReadFile(cfg.SeedFile) // the join reports invalid lines
		seeds = append(seeds, listed...)
	}
	var named []multiaddr.Multiaddr
	for _, s := range seeds {
		if s.Peer != nil { // The other forms usually cover TCP too.
			named = append(named, s.Peer)
		}
	}
	tcp := map[peer.ID]bool{}
	for _, a := range named {
		if _, err := a.ValueForProtocol(multiaddr.P_TCP); err == nil {
			tcp[peerOf(a)] = true
		}
	}
	for _, a := range named {
		if _, err := a.ValueForProtocol(multiaddr.P_UDP); err == nil && !tcp[peerOf(a)] {
			all = append(all, a)
		}
	}
	return all
}

func peerOf(a multiaddr.Multiaddr) peer.ID {
	_, id := peer.SplitAddr(a)
	return id
}

// process returns the resource usage and limits of this process.
func (x *examiner) process() control.Process {
	files, limit := openFiles()
	p := control.Process{Files: files, FileLimit: limit, MemoryVariable: os.Getenv("GOMEMLIMIT") != ""}
	if x.cfg.HTTP != "" {
		p.HTTPConnections = x.cfg.HTTPConnections
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(samples)
	p.Memory = int64(samples[0].Value.Uint64())
	if memLimit := samples[1].Value.Uint64(); memLimit < 1<<62 { // without a limit, the runtime reports math.MaxInt64
		p.MemoryLimit = int64(memLimit)
	}
	return p
}

// probeNeighbors has the node run its reachability probe with up to limit neighbors, and
// returns the results of those that respond.
func (x *examiner) probeNeighbors(ctx context.Context, limit int) []control.Member {
	results := []control.Member{}
	reports := stack.Of(x.node).Overlay.P2P.Examine(ctx, x.neighbors(limit))
	announced := x.resolvedAddrs(ctx)
	for p, r := range reports { // unordered: sorted below
		results = append(results, memberOf(p, r, announced))
	}
	slices.SortFunc(results, func(a, b control.Member) int { return strings.Compare(a.Peer, b.Peer) })
	return results
}

// memberOf converts the report of p. It keeps the results for the announced addresses that have the
// observed IP, or at which p has reached this host nevertheless, as it can a pod.
func memberOf(p peer.ID, r dialback.Report, announced []multiaddr.Multiaddr) control.Member {
	m := control.Member{Peer: p.String(), AheadS: r.Ahead.Seconds(), SeenAs: r.SeenAs, Here: r.Here}
	if r.Tried != nil {
		m.Tried = []control.Tried{}
	}
	for _, a := range announced {
		i := slices.IndexFunc(r.Tried, func(t dialback.Tried) bool { return t.Addr == a.String() })
		if i >= 0 && (addrs.IP(a).String() == r.SeenAs || r.Tried[i].Failure == "") {
			m.Tried = append(m.Tried, r.Tried[i])
		}
	}
	return m
}

// neighbors returns up to limit connected neighbors that are not suspected.
func (x *examiner) neighbors(limit int) (all []peer.ID) {
	linked := map[tapestry.ID]bool{}
	for _, nb := range x.node.Status().Neighbors {
		linked[nb.ID] = !nb.Suspect
	}
	for _, p := range x.host.Network().Peers() {
		if linked[tapestry.NodeIDFromPeer(p)] && len(all) < limit {
			all = append(all, p)
		}
	}
	return all
}

// resolvedAddrs returns the addresses in the node's record, with DNS names resolved.
func (x *examiner) resolvedAddrs(ctx context.Context) (all []multiaddr.Multiaddr) {
	for _, a := range stack.Of(x.node).Overlay.P2P.Addrs() {
		resolved, _ := madns.DefaultResolver.Resolve(ctx, a) // An unresolvable name cannot be dialed.
		all = append(all, resolved...)
	}
	return all
}
