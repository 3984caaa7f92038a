package daemon

import (
	"context"
	"os"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/doctor"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/dialback"
	"github.com/tapestry-dolr/tapestry/internal/health"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/host/transports"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// maxProbes is the number of neighbors that are asked to dial this node back.
const maxProbes = 5

// Examine collects the readings that tapestry doctor checks.
func (a *api) Examine(ctx context.Context, _ control.ExamineRequest) (control.ExamineReply, error) {
	cfg := a.d.cfg
	if s := a.d.settings.Load(); s != nil { // A reload may have changed the seeds.
		cfg.Seed = s.plan.cfg.Seed
		cfg.SeedFile = s.plan.cfg.SeedFile
	}
	machine := Machine(cfg)
	for i, r := range machine.Routes {
		machine.Routes[i].Open = a.d.hasQUICConn(r.Seed)
	}
	reply := control.ExamineReply{
		Machine: machine, Process: a.d.process(), Mode: a.d.cfg.Mode,
		Announced: len(a.d.cfg.Announce) > 0, Members: a.d.probeNeighbors(ctx),
		MirrorAddress: strings.TrimPrefix(a.d.Mirror(), "http://"), MirrorOrigins: a.d.cfg.MirrorOrigin,
	}
	dialed := slices.ContainsFunc(reply.Members, func(m control.Member) bool { return m.Tried != nil })
	if ctx.Err() == nil && (dialed || len(reply.Members) == 0) { // Busy neighbors prove nothing.
		a.d.examined.Store(&doctor.Daemon{ExamineReply: reply, Status: control.StatusReply{Node: a.d.node.Status(), Addrs: a.d.Addrs()}})
	}
	return reply, nil
}

// examinePeriodically repeats the probes of tapestry doctor, so that what they find becomes a
// condition without an operator. The intervals are long, because each makes neighbors dial.
func (d *Daemon) examinePeriodically(ctx context.Context) {
	intervals := job.Backoff{Min: 2 * time.Minute, Max: 15 * time.Minute}
	for job.Sleep(ctx, job.Jitter(intervals.Next())) {
		_, _ = d.api().Examine(ctx, control.ExamineRequest{}) // It does not fail.
	}
}

// hostConditions judges the process's present use of resources, and the latest probes.
func (d *Daemon) hostConditions() []health.Condition {
	readings := *d.examined.Load()
	readings.Process = d.process()
	readings.Status.Node.MaxLinks = d.cfg.MaxLinks
	return doctor.HostConditions(readings)
}

// Machine collects the readings of the host that do not need a running daemon.
func Machine(cfg config.Config) control.Machine {
	m := buffersOf(cfg)
	if !m.UDP {
		return m
	}
	for _, seed := range quicOnlySeeds(cfg) {
		if mtu, err := routeMTU(seed); err == nil {
			m.Routes = append(m.Routes, control.Route{Seed: seed.String(), MTU: mtu})
		}
	}
	return m
}

// hasQUICConn reports whether the host has a UDP-based connection to the peer in addr.
func (d *Daemon) hasQUICConn(addr string) bool {
	a, err := multiaddr.NewMultiaddr(addr)
	return err == nil && slices.ContainsFunc(d.host.Network().ConnsToPeer(peerOf(a)), func(c network.Conn) bool {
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
func (d *Daemon) process() control.Process {
	files, limit := openFiles()
	p := control.Process{Files: files, FileLimit: limit, MemoryVariable: os.Getenv("GOMEMLIMIT") != ""}
	if d.cfg.HTTP != "" {
		p.HTTPConnections = d.cfg.HTTPConnections
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(samples)
	p.Memory = int64(samples[0].Value.Uint64())
	if memLimit := samples[1].Value.Uint64(); memLimit < 1<<62 { // without a limit, the runtime reports math.MaxInt64
		p.MemoryLimit = int64(memLimit)
	}
	return p
}

// probeNeighbors runs the dial-back probe with up to maxProbes neighbors and returns the results of
// those that respond.
func (d *Daemon) probeNeighbors(ctx context.Context) []control.Member {
	results, addrs := []control.Member{}, d.resolvedAddrs(ctx)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, p := range d.neighbors(maxProbes) {
		wg.Go(func() {
			m, err := dialback.Probe(ctx, d.node, p, addrs)
			if err != nil {
				d.log.Debug("doctor", "neighbor", p, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			results = append(results, m)
		})
	}
	wg.Wait()
	slices.SortFunc(results, func(a, b control.Member) int { return strings.Compare(a.Peer, b.Peer) })
	return results
}

// newProbeHost returns a dial-only host with a new identity, for serving a dial-back probe.
func (d *Daemon) newProbeHost() (host.Host, error) {
	secured, err := transports.Option(d.cfg.SwarmKeyFile != "")
	if err != nil {
		return nil, err
	}
	return libp2p.New(privateNetwork(d.secrets.Load().swarm), secured, libp2p.NoListenAddrs, libp2p.DisableMetrics())
}

// neighbors returns up to limit connected neighbors that are not suspected.
func (d *Daemon) neighbors(limit int) (all []peer.ID) {
	linked := map[tapestry.ID]bool{}
	for _, nb := range d.node.Status().Neighbors {
		linked[nb.ID] = !nb.Suspect
	}
	for _, p := range d.host.Network().Peers() {
		if linked[tapestry.NodeIDFromPeer(p)] && len(all) < limit {
			all = append(all, p)
		}
	}
	return all
}

// resolvedAddrs returns the host's advertised addresses with DNS names resolved to IP addresses.
func (d *Daemon) resolvedAddrs(ctx context.Context) (all []string) {
	for _, a := range d.host.Addrs() {
		resolved, err := madns.DefaultResolver.Resolve(ctx, a)
		if err != nil {
			continue // an unresolvable address cannot be dialed
		}
		for _, r := range resolved {
			all = append(all, r.String())
		}
	}
	return all
}
