package doctor

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/p2p/stall"
)

// maxClockSkew is the tolerated clock offset. Nodes reject signed records dated more than two
// minutes in the future, and two clocks can be off in opposite directions.
const maxClockSkew = time.Minute

// clock compares this host's clock with the median of its neighbors' clocks. The median tolerates a
// few wrong clocks.
func clock(members []control.Member) Finding {
	const check = "clock"
	if len(members) == 0 {
		return finding(check, Unknown, "no neighbor has reported its time")
	}
	var ahead []float64
	for _, m := range members {
		ahead = append(ahead, m.AheadS)
	}
	slices.Sort(ahead)
	// With an even count, use the middle value that is closer to the local clock.
	median := ahead[len(ahead)/2]
	if other := ahead[(len(ahead)-1)/2]; math.Abs(other) < math.Abs(median) {
		median = other
	}
	off := time.Duration(median * float64(time.Second)).Round(time.Second)
	if off.Abs() > maxClockSkew {
		side := "behind"
		if off < 0 {
			side = "ahead of"
		}
		text := fmt.Sprintf("%v %s %s: records look expired, or not yet valid", off.Abs(), side, count(len(members), "neighbor"))
		fix := "sudo timedatectl set-ntp true"
		if len(members) == 1 {
			fix += "     # on both machines: either may be wrong"
		}
		return finding(check, Wrong, text, fix)
	}
	for _, m := range members {
		if off := time.Duration(m.AheadS * float64(time.Second)).Round(time.Second); off.Abs() > maxClockSkew {
			text := fmt.Sprintf("the clock of %s is off by %v", m.Peer, off.Abs())
			return finding(check, Wrong, text, "sudo timedatectl set-ntp true     # on that machine")
		}
	}
	return finding(check, OK, "agrees with "+count(len(members), "neighbor"))
}

// buffers checks the size of the UDP socket buffers.
func buffers(m control.Machine) Finding {
	const check = "UDP buffers"
	switch {
	case !m.UDP:
		return finding(check, OK, "not used: the daemon listens on TCP only")
	case m.UDPBuffer == 0:
		return finding(check, Unknown, "the size cannot be read")
	case m.UDPBuffer < m.UDPBufferWant:
		text := fmt.Sprintf("%d KiB, and QUIC wants %d KiB: packets are lost under load", m.UDPBuffer>>10, m.UDPBufferWant>>10)
		return finding(check, Wrong, text, "sudo sysctl -w net.core.rmem_max=7500000 net.core.wmem_max=7500000")
	}
	return finding(check, OK, fmt.Sprintf("%d KiB", m.UDPBuffer>>10))
}

// requiredMTU returns the size in bytes of QUIC's initial packets to addr: 1280 plus the UDP and IP
// headers. QUIC uses smaller packets only if the interfaces of both hosts have a smaller MTU.
func requiredMTU(addr string) int {
	if strings.HasPrefix(addr, "/ip6/") || strings.HasPrefix(addr, "/dns6/") {
		return 1280 + 8 + 40
	}
	return 1280 + 8 + 20
}

var overQUIC = regexp.MustCompile(`/udp/(\d+)/quic-v1`)

// routes checks that QUIC packets fit the path MTU to each seed. It reports no success while a
// condition says that they do not.
func routes(m control.Machine, conditions []health.Condition) (all []Finding) {
	const check = "MTU"
	for _, r := range m.Routes {
		if need := requiredMTU(r.Seed); r.MTU < need && !r.Open {
			text := fmt.Sprintf("packets of %d bytes pass to a seed, and QUIC may need %d: use TCP", r.MTU, need)
			all = append(all, finding(check, Wrong, text, "--seed "+overQUIC.ReplaceAllString(r.Seed, "/tcp/$1")))
		}
	}
	switch {
	case len(all) > 0, slices.ContainsFunc(conditions, func(c health.Condition) bool { return c.Kind == stall.ConditionKind }):
		return all
	case len(m.Routes) == 0:
		return []Finding{finding(check, OK, "no seed with a peer ID has only a QUIC address")}
	}
	return []Finding{finding(check, OK, "QUIC packets fit the path to "+count(len(m.Routes), "seed"))}
}

// spareFiles is the number of file descriptors that a daemon needs besides its connections: for the
// datastore, listeners and served files.
const spareFiles = 200

// files checks that the file descriptor limit covers the configured number of connections.
func files(p control.Process, s tapestry.Status) Finding {
	const check = "open files"
	if p.FileLimit == 0 {
		return finding(check, Unknown, "the limit cannot be read")
	}
	need := max(p.Files, s.MaxLinks+p.HTTPConnections) + spareFiles
	if p.FileLimit < need {
		text := fmt.Sprintf("%d are allowed, and the daemon may need %d", p.FileLimit, need)
		return finding(check, Wrong, text, "sudo systemctl edit tapestry     # add the two lines below, and restart", "[Service]", "LimitNOFILE=65536")
	}
	return finding(check, OK, fmt.Sprintf("%d of %d", p.Files, p.FileLimit))
}

// memory checks whether the live heap is so close to the limit that the garbage collector runs
// constantly.
func memory(p control.Process) Finding {
	const check = "memory"
	text := fmt.Sprintf("%d MiB in use", p.Memory>>20)
	if p.MemoryLimit == 0 {
		return finding(check, OK, text+", no limit")
	}
	text += fmt.Sprintf(", the limit is %d MiB", p.MemoryLimit>>20)
	if p.Memory < p.MemoryLimit/5*4 {
		return finding(check, OK, text)
	}
	enough := max(1, 2*p.Memory>>20)
	fix := fmt.Sprintf("sudo systemctl set-property tapestry MemoryMax=%dM", enough)
	if p.MemoryVariable {
		fix = fmt.Sprintf("GOMEMLIMIT=%dMiB     # in /etc/tapestry/tapestry.env", enough)
	}
	return finding(check, Wrong, text+": garbage collection runs constantly", fix)
}
