package daemon

import (
	"context"
	"os"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
)

// mostWitnesses is how many neighbors are asked how they see this node.
const mostWitnesses = 5

// Examine reads what tapestry doctor judges.
func (a *api) Examine(ctx context.Context, _ control.ExamineRequest) (control.ExamineReply, error) {
	machine := Machine(a.d.cfg)
	for i, r := range machine.Routes {
		machine.Routes[i].Open = a.d.speaksQUIC(r.Seed)
	}
	return control.ExamineReply{
		Machine: machine, Process: a.d.process(), Mode: a.d.cfg.Mode,
		Announced: len(a.d.cfg.Announce) > 0, Members: a.d.witnesses(ctx),
	}, nil
}

// Machine reads what needs no daemon.
func Machine(cfg config.Config) control.Machine {
	m := control.Machine{UDP: usesUDP(cfg), UDPBufferWant: wantBuffer, Routes: []control.Route{}}
	if !m.UDP {
		return m
	}
	if bytes, err := udpBuffer(); err == nil {
		m.UDPBuffer = bytes
	}
	for _, seed := range onlyQUIC(cfg) {
		if mtu, err := routeMTU(seed); err == nil {
			m.Routes = append(m.Routes, control.Route{Seed: seed.String(), MTU: mtu})
		}
	}
	return m
}

// speaksQUIC reports whether a connection over UDP is open to the peer in an address.
func (d *Daemon) speaksQUIC(addr string) bool {
	a, err := multiaddr.NewMultiaddr(addr)
	return err == nil && slices.ContainsFunc(d.host.Network().ConnsToPeer(peerOf(a)), func(c network.Conn) bool {
		return strings.Contains(c.RemoteMultiaddr().String(), "/udp/")
	})
}

func usesUDP(cfg config.Config) bool {
	return slices.ContainsFunc(cfg.Listen, func(a string) bool { return strings.Contains(a, "/udp/") })
}

// onlyQUIC returns the addresses of seeds that the settings name without an address of TCP.
func onlyQUIC(cfg config.Config) (all []multiaddr.Multiaddr) {
	var named []multiaddr.Multiaddr
	for _, text := range cfg.Seed {
		if a, err := bootstrap.Parse(text); err == nil { // URLs lead to all addresses of a node
			named = append(named, a)
		}
	}
	if cfg.SeedFile != "" {
		listed, _ := bootstrap.ReadFile(cfg.SeedFile) // joining reports lines that are wrong
		named = append(named, listed...)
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

// process reads what this process uses, and its limits.
func (d *Daemon) process() control.Process {
	files, limit := openFiles()
	p := control.Process{Files: files, FileLimit: limit, MemoryVariable: os.Getenv("GOMEMLIMIT") != ""}
	if d.cfg.HTTP != "" {
		p.HTTPConnections = d.cfg.HTTPConnections
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(samples)
	p.Memory = int64(samples[0].Value.Uint64())
	if most := samples[1].Value.Uint64(); most < 1<<62 { // Go's default is the largest number
		p.MemoryLimit = int64(most)
	}
	return p
}

// witnesses asks some neighbors how they see this node. Those that do not answer are left out.
func (d *Daemon) witnesses(ctx context.Context) []control.Member {
	answers, addrs := []control.Member{}, d.dialable(ctx)
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, p := range d.neighbors(mostWitnesses) {
		asking.Go(func() {
			m, err := d.askWitness(ctx, p, addrs)
			if err != nil {
				d.log.Debug("doctor", "neighbor", p, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			answers = append(answers, m)
		})
	}
	asking.Wait()
	slices.SortFunc(answers, func(a, b control.Member) int { return strings.Compare(a.Peer, b.Peer) })
	return answers
}

// neighbors returns up to most neighbors to which the host is connected.
func (d *Daemon) neighbors(most int) (all []peer.ID) {
	linked := map[tapestry.ID]bool{}
	for _, nb := range d.node.Status().Neighbors {
		linked[nb.ID] = !nb.Suspect
	}
	for _, p := range d.host.Network().Peers() {
		if linked[tapestry.NodeIDFromPeer(p)] && len(all) < most {
			all = append(all, p)
		}
	}
	return all
}

// dialable returns the announced addresses, with IP addresses instead of names.
func (d *Daemon) dialable(ctx context.Context) (all []string) {
	for _, a := range d.host.Addrs() {
		resolved, err := madns.DefaultResolver.Resolve(ctx, a)
		if err != nil {
			continue // without its address nobody can dial it
		}
		for _, r := range resolved {
			all = append(all, r.String())
		}
	}
	return all
}
