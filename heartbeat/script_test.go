package heartbeat_test

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/heartbeat"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// recordingEnv is a test Env that also records the sequence number of the latest beacon to each
// peer, so that test scripts can respond to it.
type recordingEnv struct {
	*envtest.Env
	beacons     map[idspace.ID]uint64
	answers     map[idspace.ID]bool
	indirectSeq uint64 // sequence number of the latest indirect probe
}

func (w *recordingEnv) Send(to idspace.ID, m wire.Message) {
	w.note(to, m)
	w.Env.Send(to, m)
}

func (w *recordingEnv) SendDial(to idspace.ID, m wire.Message, _ env.Priority) {
	w.note(to, m)
	w.Env.SendDial(to, m, env.Required)
}

func (w *recordingEnv) note(to idspace.ID, m wire.Message) {
	switch m := m.(type) {
	case *wire.Beacon:
		w.beacons[to] = m.Seq
	case *wire.IndirectProbe:
		w.indirectSeq = m.Seq
	}
}

type script struct {
	*recordingEnv
	monitor *heartbeat.Monitor
	links   *links.Table
}

// TestDataDriven runs the data-driven tests in testdata. To regenerate the expected output, run go
// test ./heartbeat -rewrite. The commands are:
//
//	new [cap=N]                         create node "me" and start its join
//	probe PEER [use=U]                  membership requests a probe of PEER
//	use PEER use=U [protect] [gen=N]    membership sets the use of PEER's link
//	beacon PEER [use=U] [ttl=SECONDS]   a beacon arrives from PEER
//	ack PEER [refused] [stale] [dead=NAMES]
//	                                    PEER responds to the latest (or an unknown) beacon,
//	                                    with death hints for NAMES (joined by "+")
//	hint NAME [gen=N] [from=PEER]       membership passes on a hint that NAME is dead
//	asks PEER about=NAME                PEER requests an indirect probe of NAME
//	says PEER alive|dead|unknown        PEER replies to the latest indirect probe
//	traffic PEER                        any message arrives from PEER
//	answers PEER                        from now on, PEER responds to every beacon immediately
//	hello|heard|missed|closed|unreachable|unlink|leave|alarm PEER
//	                                    deliver that event or message for PEER
//	advance DURATION                    advance the clock and fire timers
//	stall DURATION                      advance the clock without running the Monitor
//	links                               print the link table
//	doubts                              print which peers need a liveness probe before a send
func TestDataDriven(t *testing.T) {
	envtest.RunScenarios(t, "testdata", newScript, (*script).runAndCheck)
}

func newScript(t *testing.T, d *datadriven.TestData) *script {
	limit, clients := 160, 0
	d.MaybeScanArgs(t, "clients", &clients)
	d.MaybeScanArgs(t, "cap", &limit)
	table := links.New(links.Config{Cap: limit, Clients: clients}.WithDefaults())
	s := &script{
		recordingEnv: &recordingEnv{Env: envtest.New("me"), beacons: make(map[idspace.ID]uint64), answers: make(map[idspace.ID]bool)},
		links:        table, monitor: heartbeat.New(heartbeat.Config{}.WithDefaults(), table),
	}
	s.monitor.Start(s.recordingEnv)
	s.monitor.OnJoin(s.recordingEnv, &env.JoinRequest{Client: d.HasArg("client")})
	return s
}

// runAndCheck runs one script command and then checks the invariants of the link table.
func (s *script) runAndCheck(t *testing.T, d *datadriven.TestData) {
	s.run(t, d)
	if err := s.links.Check(); err != nil {
		t.Fatalf("%s: %v", d.Pos, err)
	}
}

func (s *script) run(t *testing.T, d *datadriven.TestData) {
	switch d.Cmd {
	case "advance":
		d, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			t.Fatal(err)
		}
		s.Advance(d, func(k env.TimerKey) {
			s.monitor.Awake(s.recordingEnv)
			s.monitor.OnTimer(s.recordingEnv, k)
			if seq := s.beacons[k.Peer]; s.answers[k.Peer] && seq != 0 {
				s.beacons[k.Peer] = 0
				s.monitor.OnTraffic(s.recordingEnv, k.Peer)
				s.monitor.OnBeaconAck(s.recordingEnv, k.Peer, &wire.BeaconAck{Seq: seq})
			}
		})
	case "stall":
		d, err := time.ParseDuration(d.CmdArgs[0].Key)
		if err != nil {
			t.Fatal(err)
		}
		s.Pass(d)
		s.monitor.Awake(s.recordingEnv)
	case "links":
		for _, l := range s.links.All() {
			s.Line("%s mine=%s asked=%s theirs=%s suspect=%v timeout=%v", s.Of(l.ID), l.Mine.Name(),
				l.Asked.Name(), l.Theirs.Name(), l.Suspect, s.links.Timeout(l.ID))
		}
	case "doubts":
		for _, l := range s.links.All() {
			s.Line("%s as server=%v as hop=%v", s.Of(l.ID), s.links.Doubtful(l.ID, s.Now()), s.links.UnheardSinceAlarm(l.ID, s.Now()))
		}
	case "hint":
		from := "somebody"
		d.MaybeScanArgs(t, "from", &from)
		s.monitor.OnHints(s.recordingEnv, &env.Hints{From: s.ID(from), Refs: s.refs(t, d, d.CmdArgs[0].Key), Silent: d.HasArg("silent")})
	default:
		s.runPeerCommand(t, d, s.ID(d.CmdArgs[0].Key))
	}
}

// refs returns packed references to the named nodes, with the generation from the command's "gen"
// argument.
func (s *script) refs(t *testing.T, d *datadriven.TestData, names string) (packed []byte) {
	generation := uint64(0)
	d.MaybeScanArgs(t, "gen", &generation)
	for name := range strings.SplitSeq(names, "+") {
		packed = wire.AppendRef(packed, wire.RefTo(s.ID(name), generation))
	}
	return packed
}

func (s *script) runPeerCommand(t *testing.T, d *datadriven.TestData, peer idspace.ID) {
	var use string
	ttl := 32
	d.MaybeScanArgs(t, "use", &use)
	d.MaybeScanArgs(t, "ttl", &ttl)
	w, m, u := s.recordingEnv, s.monitor, useNamed(t, use)
	switch d.Cmd {
	case "probe":
		m.OnProbe(w, &env.Probe{Peer: peer, Use: u, For: env.Membership})
	case "demand":
		m.OnProbe(w, &env.Probe{Peer: peer, For: env.Placement})
	case "use":
		generation := uint64(0)
		d.MaybeScanArgs(t, "gen", &generation)
		m.OnUse(w, &env.Use{Peer: peer, Use: u, Protect: d.HasArg("protect"), Generation: generation})
	case "answers":
		s.answers[peer] = true
	case "traffic":
		m.OnTraffic(w, peer)
	case "beacon":
		m.OnBeacon(w, peer, &wire.Beacon{Seq: 7, Use: u, TtlS: uint32(ttl), Client: d.HasArg("client")})
	case "ack":
		seq := s.beacons[peer]
		if d.HasArg("stale") {
			seq++
		}
		ack := &wire.BeaconAck{Seq: seq, Refused: d.HasArg("refused")}
		if dead := ""; d.HasArg("dead") {
			d.ScanArgs(t, "dead", &dead)
			ack.DeadRefs = s.refs(t, d, dead)
		}
		m.OnTraffic(w, peer)
		m.OnBeaconAck(w, peer, ack)
	case "alarm":
		m.OnTraffic(w, peer)
		m.OnBeaconAck(w, peer, &wire.BeaconAck{Alarm: true})
	case "hello":
		m.OnLinkOpened(w, &env.LinkOpened{Peer: peer})
	case "heard":
		m.OnHeard(w, &env.Heard{Peer: peer, RTT: 20 * time.Millisecond})
	case "unheard":
		m.OnUnheard(w, &env.Unheard{Peer: peer})
	case "missed":
		m.OnMissed(w, &env.Missed{Peer: peer})
	case "closed":
		m.OnLinkClosed(w, &env.LinkClosed{Peer: peer, Trimmed: d.HasArg("trimmed")})
	case "unreachable":
		m.OnUnreachable(w, &env.Unreachable{Peer: peer})
	case "unlink":
		m.OnUnlink(w, peer)
	case "asks":
		about := ""
		d.ScanArgs(t, "about", &about)
		target := s.ID(about)
		m.OnIndirectProbe(w, peer, &wire.IndirectProbe{Seq: 99, Target: target[:]})
	case "says":
		finding := map[string]wire.Finding{"alive": wire.Finding_FINDING_ALIVE, "dead": wire.Finding_FINDING_DEAD}[d.CmdArgs[1].Key]
		m.OnIndirectAck(w, peer, &wire.IndirectAck{Seq: w.indirectSeq, Finding: finding})
	case "leave":
		m.OnLeave(w, peer, &wire.Leave{})
	default:
		t.Fatalf("%s: unknown command %q", d.Pos, d.Cmd)
	}
}

func useNamed(t *testing.T, name string) wire.Use {
	for u := wire.Use_USE_NONE; u <= wire.Use_USE_LEAF; u++ {
		if name == u.Name() || name == "" {
			return u
		}
	}
	t.Fatalf("unknown use %q", name)
	return 0
}
