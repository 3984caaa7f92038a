package doctor_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/doctor"
)

const (
	quicAddr = "/ip4/192.0.2.7/udp/4160/quic-v1"
	tcpAddr  = "/ip4/192.0.2.7/tcp/4160"
	seedPeer = "/p2p/12D3KooWKAbfxVahK6PpvCbB6dsRpoutJ39GzQa98sqHtC1cWpej"
)

// healthy returns the readings of a daemon without problems.
func healthy() doctor.Readings {
	members := make([]control.Member, 3)
	for i := range members {
		members[i] = control.Member{Peer: "p" + string('1'+rune(i)), SeenAs: "192.0.2.7", Tried: []control.Tried{{Addr: quicAddr}, {Addr: tcpAddr}}}
	}
	return doctor.Readings{
		Machine: control.Machine{
			UDP: true, UDPBuffer: 7 << 20, UDPBufferWant: 7 << 20,
			Routes: []control.Route{{Seed: quicAddr + seedPeer, MTU: 1500}},
		},
		Daemon: &doctor.Daemon{
			Mode: "auto", Members: members, Process: control.Process{Files: 50, FileLimit: 65536, Memory: 100 << 20, MemoryLimit: 1 << 30},
			Status: control.StatusReply{
				Addrs: []string{quicAddr + seedPeer},
				Node:  tapestry.Status{State: "active", Ready: true, Links: 3, MaxLinks: 160, Peer: peer.ID("p")},
			},
			Nodes: []tapestry.NodeInfo{{Attributes: map[string]string{"version": "v1.1.0"}}, {Attributes: map[string]string{"version": "v1.0.0"}}},
		},
	}
}

func TestHealthyDaemon(t *testing.T) {
	all := doctor.Judge(healthy())
	var checks []string
	for _, f := range all {
		checks = append(checks, f.Check)
		if f.State != doctor.OK || len(f.Fix) > 0 {
			t.Errorf("%+v", f)
		}
	}
	want := []string{"daemon", "clock", "UDP buffers", "MTU", "ports", "open files", "memory", "versions"}
	if !slices.Equal(checks, want) {
		t.Errorf("checks %q, want %q", checks, want)
	}
	if text := all[len(all)-1].Text; text != "v1.0.0 at 1 node, v1.1.0 at 1 node" {
		t.Errorf("versions: %s", text)
	}
}

func TestFaultsHaveFixes(t *testing.T) {
	for name, c := range map[string]struct {
		fault            func(m *control.Machine, d *doctor.Daemon)
		check, text, fix string
	}{
		"clock behind": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Members[0].AheadS, d.Members[1].AheadS = 3600, 3605
		}, "clock", "1h0m0s behind 3 neighbors", "sudo timedatectl set-ntp true"},
		"clock ahead": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Members = d.Members[:1]
			d.Members[0].AheadS = -300
		}, "clock", "5m0s ahead of 1 neighbor", "on both machines"},
		"neighbor's clock": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Members[2].AheadS = -300
		}, "clock", "the clock of p3 is off by 5m0s", "on that machine"},
		"UDP buffers": {func(m *control.Machine, _ *doctor.Daemon) {
			m.UDPBuffer = 416 << 10
		}, "UDP buffers", "416 KiB, and QUIC wants 7168 KiB", "sudo sysctl -w net.core.rmem_max=7500000 net.core.wmem_max=7500000"},
		"MTU": {func(m *control.Machine, d *doctor.Daemon) {
			m.Routes[0].MTU = 1307
			for i := range d.Members {
				d.Members[i].Tried[0].Failure, d.Members[i].Tried[0].MTU = "timeout", 1307
			}
		}, "MTU", "packets of 1307 bytes pass to a seed, and QUIC may need 1308", "--seed " + tcpAddr + seedPeer},
		"MTU of IPv6": {func(m *control.Machine, _ *doctor.Daemon) {
			m.Routes[0] = control.Route{Seed: "/ip6/2001:db8::7/udp/4160/quic-v1" + seedPeer, MTU: 1308}
		}, "MTU", "QUIC may need 1328", "--seed /ip6/2001:db8::7/tcp/4160" + seedPeer},
		"UDP port": {func(_ *control.Machine, d *doctor.Daemon) {
			for i := range d.Members {
				d.Members[i].Tried[0].Failure = "timeout"
			}
			d.Members = append(d.Members, control.Member{Here: true, Tried: []control.Tried{{Addr: quicAddr}}}) // a local neighbor bypasses the firewall
		}, "ports", "UDP 4160 is closed to others", "sudo iptables -I INPUT -p udp --dport 4160 -j ACCEPT"},
		"TCP port": {func(_ *control.Machine, d *doctor.Daemon) {
			for i := range d.Members {
				d.Members[i].Tried[1].Failure = "connection refused"
			}
		}, "ports", "TCP 4160 is closed to others", "sudo iptables -I INPUT -p tcp --dport 4160 -j ACCEPT"},
		"NAT": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Members = []control.Member{{SeenAs: "203.0.113.5", Tried: []control.Tried{}}}
		}, "ports", "others see this node at 203.0.113.5", "--announce 203.0.113.5:4160"},
		"open files": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Process.FileLimit, d.Process.HTTPConnections = 1024, 1024
		}, "open files", "1024 are allowed, and the daemon may need 1384", "LimitNOFILE=65536"},
		"memory of the service": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Process.Memory = 900 << 20
		}, "memory", "900 MiB in use, the limit is 1024 MiB", "sudo systemctl set-property tapestry MemoryMax=1800M"},
		"memory by a variable": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Process.Memory, d.Process.MemoryVariable = 900<<20, true
		}, "memory", "900 MiB in use", "GOMEMLIMIT=1800MiB"},
		"versions": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Status.Node.VersionConflicts = []string{"p9: it speaks version 2 of the protocol, and this node version 1: update tapestry on this host"}
		}, "versions", "cannot speak with p9", "sudo systemctl restart tapestry"},
		"a condition": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Status.Conditions = []tapestry.Condition{
				{Kind: "backend_down", Severity: "error", Text: "web is not published", Fix: "start it"},
				{Kind: "host_failed", Severity: "warning", Text: "db-7 has stopped responding"},
			}
		}, "daemon", "web is not published", "start it"},
		"a seed with a new key": {func(_ *control.Machine, d *doctor.Daemon) {
			d.Status.Conditions = []tapestry.Condition{{Severity: "error", Text: "the last try to join an overlay has failed: tapestry: join: context deadline exceeded: seed 12D3old: " +
				tcpAddr + ": failed to negotiate security protocol: peer id mismatch: expected 12D3old, but remote key matches 12D3new"}}
		}, "daemon", "the seed at " + tcpAddr + " is not 12D3old any more", "--seed " + tcpAddr + "/p2p/12D3new"},
	} {
		t.Run(name, func(t *testing.T) {
			r := healthy()
			c.fault(&r.Machine, r.Daemon)
			all := doctor.Judge(r)
			if n := doctor.Faults(all); n != 1 {
				t.Errorf("%d faults, want 1: %+v", n, all)
			}
			f := all[slices.IndexFunc(all, func(f doctor.Finding) bool { return f.State == doctor.Wrong })]
			if f.Check != c.check || !strings.Contains(f.Text, c.text) || !strings.Contains(strings.Join(f.Fix, "\n"), c.fix) {
				t.Errorf("%+v, want %s, %q and %q", f, c.check, c.text, c.fix)
			}
			checkWidth(t, all)
		})
	}
}

// checkWidth checks that the suggested fixes fit in 80 columns, unless they contain addresses. The
// other lines are wrapped on output.
func checkWidth(t *testing.T, all []doctor.Finding) {
	t.Helper()
	var text strings.Builder
	doctor.Print(&text, all)
	for line := range strings.Lines(text.String()) {
		if len(line) > 81 && !strings.Contains(line, "\t") && !strings.Contains(line, "/p2p/") {
			t.Errorf("%d columns: %s", len(line)-1, line)
		}
	}
}

// One seed, listed with two addresses, has a new key, and another is unreachable. Both are
// reported.
func TestSeedFailuresAreAllReported(t *testing.T) {
	r := healthy()
	mismatch := ": failed to negotiate security protocol: peer id mismatch: expected 12D3a, but remote key matches 12D3b"
	r.Daemon.Status.Conditions = []tapestry.Condition{{Severity: "error", Text: "the last try to join an overlay has failed: tapestry: join: seed 12D3a: " + quicAddr + mismatch + ", " + tcpAddr + mismatch +
		"; seed 12D3c: " + tcpAddr + ": connection refused"}}
	all := doctor.Judge(r)
	if n := doctor.Faults(all); n != 2 || len(all[0].Fix) != 2 || !strings.Contains(all[1].Text, "connection refused") {
		t.Errorf("%d faults: %+v", n, all)
	}
}

func TestMissingReadingsAreUnknown(t *testing.T) {
	r := healthy()
	*r.Daemon = doctor.Daemon{Status: r.Daemon.Status}
	r.Machine.UDPBuffer = 0
	for _, f := range doctor.Judge(r) {
		switch f.Check {
		case "clock", "UDP buffers", "ports", "open files", "versions":
			if f.State != doctor.Unknown {
				t.Errorf("%+v, want unknown", f)
			}
		}
		if f.State == doctor.Wrong {
			t.Errorf("%+v", f)
		}
	}
}

func TestMTUIsFineIfQUICIsConnected(t *testing.T) {
	r := healthy()
	r.Machine.Routes[0].MTU, r.Machine.Routes[0].Open = 1280, true
	if all := doctor.Judge(r); doctor.Faults(all) > 0 {
		t.Errorf("%+v", all)
	}
}

func TestPortsOfClientOrAnnouncedAddress(t *testing.T) {
	for name, c := range map[string]struct {
		change func(d *doctor.Daemon)
		state  doctor.State
	}{
		"a client":          {func(d *doctor.Daemon) { d.Mode = "client" }, doctor.OK},
		"explicit announce": {func(d *doctor.Daemon) { d.Announced = true }, doctor.Unknown},
	} {
		r := healthy()
		r.Daemon.Members = []control.Member{{SeenAs: "203.0.113.5", Tried: []control.Tried{}}}
		c.change(r.Daemon)
		for _, f := range doctor.Judge(r) {
			if f.Check == "ports" && f.State != c.state {
				t.Errorf("%s: %+v, want %s", name, f, c.state)
			}
		}
	}
}

func TestHostChecksWithoutDaemon(t *testing.T) {
	r := healthy()
	r.Daemon, r.Machine.UDPBuffer = nil, 1
	all := doctor.Judge(r)
	if len(all) != 3 || all[0].State != doctor.Unknown || doctor.Faults(all) != 1 {
		t.Errorf("%+v", all)
	}
}
