package membership_test

import (
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// TestPartitionDataDriven runs the data-driven tests in testdata/partition. They use the commands
// of TestDataDriven and the following:
//
//	new probes                                create node "me" with default self-probe intervals
//	known NAMES                               admit NAMES to the tables
//	seeds NAMES                               seed discovery returns NAMES
//	answered NAME leaves=NAMES [rows=NAMES]   NAME replies to this node's self-probe as root
//	came NAME from=NAMES [key=NAME] [forged]  NAME's self-probe arrives, with this node as root
//	strangers NAME DURATION                   NAME announces a merge with another overlay
//	refused by=NAMES                          the join reached only the non-members NAMES
//	root NAME                                 route a locate request that this node is root for
func TestPartitionDataDriven(t *testing.T) {
	datadriven.Walk(t, "testdata/partition", func(t *testing.T, path string) {
		var s *script
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "new" {
				s = newScript(t, d)
				return ""
			}
			if !s.runPartition(t, d) {
				s.run(t, d)
			}
			return s.Drain()
		})
	})
}

// runPartition runs the script commands for partitions. It returns false for any other command.
func (s *script) runPartition(t *testing.T, d *datadriven.TestData) bool {
	arg := ""
	if len(d.CmdArgs) > 0 {
		arg = d.CmdArgs[0].Key
	}
	switch d.Cmd {
	case "known":
		for _, name := range names(arg) {
			s.addNeighbor(name)
		}
	case "reachable":
		s.member.OnReachable(s.recordingEnv, &env.Reachable{Peer: s.ID(arg)})
	case "seeds":
		var ids []idspace.ID
		for _, name := range names(arg) {
			ids = append(ids, s.ID(name))
		}
		s.member.OnSeeds(s.recordingEnv, &env.Seeds{IDs: ids})
	case "answered":
		s.selfProbeReply(d, arg)
	case "came":
		s.routeSelfProbe(t, d, arg)
	case "strangers":
		left, err := time.ParseDuration(d.CmdArgs[1].Key)
		if err != nil {
			t.Fatal(err)
		}
		s.member.OnStrangers(s.recordingEnv, s.ID(arg), &wire.Strangers{LeftMs: uint32(left.Milliseconds())})
	case "refused":
		by := ""
		d.ScanArgs(t, "by", &by)
		s.member.OnReply(s.recordingEnv, &wire.Routed{
			Call: s.joinCall, Reply: true, Refusal: wire.Refusal_REFUSAL_NOT_JOINED, Trail: s.path("me+" + by),
		})
	case "root":
		id := s.ID(arg)
		s.router.Route(s.recordingEnv, &wire.Routed{Call: 1, Key: id[:], BodyKind: wire.BodyKind_BODY_LOCATE})
	default:
		return false
	}
	return true
}

func (s *script) path(list string) (path []byte) {
	for _, name := range names(list) {
		id := s.ID(name)
		path = append(path, id[:]...)
	}
	return path
}

// addNeighbor admits the named node to the tables and discards the resulting output.
func (s *script) addNeighbor(name string) {
	id := s.ID(name)
	s.member.OnHello(s.recordingEnv, id, &wire.Hello{Record: s.records(name)[0]})
	s.links.Open(id).Mine = wire.Use_USE_LEAF
	s.links.Sample(id, 10*time.Millisecond)
	s.member.OnVerdict(s.recordingEnv, &env.Verdict{Peer: id, For: env.Membership, Alive: true, RTT: 10 * time.Millisecond})
	s.Env.Drain()
}

// selfProbeReply delivers a reply to this node's self-probe, with the named node as the root.
func (s *script) selfProbeReply(d *datadriven.TestData, name string) {
	leaves, rows := name, ""
	for _, a := range d.CmdArgs[1:] {
		if a.Key == "leaves" {
			leaves += "+" + a.Vals[0]
		} else {
			rows = a.Vals[0]
		}
	}
	reply := &wire.SelfProbeReply{Leaves: s.records(leaves), Rows: s.records(rows)}
	s.member.SelfProbes().OnReply(s.recordingEnv, &wire.Routed{
		Call: s.probeCall, Reply: true, Body: wire.Pack(reply), Trail: s.path("me+via+" + name),
	})
}

// routeSelfProbe passes the named node's self-probe to OnHop, as the router would.
func (s *script) routeSelfProbe(t *testing.T, d *datadriven.TestData, name string) {
	from := ""
	d.ScanArgs(t, "from", &from)
	key := name
	d.MaybeScanArgs(t, "key", &key)
	id, call := s.ID(key), uint64(77)
	if name == "me" {
		call = s.probeCall
	}
	if d.HasArg("forged") {
		call = 0
	}
	request := &wire.Routed{
		Call: call, Key: id[:], BodyKind: wire.BodyKind_BODY_SELF_PROBE, Path: s.path(name + "+" + from),
		Body: wire.Pack(&wire.SelfProbe{Record: s.records(name)[0]}),
	}
	hops := names(from)
	verdict := s.member.SelfProbes().OnHop(s.recordingEnv, request, routing.At{Root: true, From: s.ID(hops[len(hops)-1])})
	s.Line("consumed=%v", verdict == routing.Consumed)
}

// locateStub is a stand-in for the locate state machine that prints refusals.
type locateStub struct{ *script }

func (locateStub) OnHop(env.Env, *wire.Routed, routing.At) routing.Verdict { return routing.Consumed }
func (locateStub) OnReply(env.Env, *wire.Routed)                           {}
func (x locateStub) OnLost(_ env.Env, _ *wire.Routed, why wire.Refusal) {
	x.Line("refused: %s", why.Name())
}
