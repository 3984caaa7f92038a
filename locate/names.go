package locate

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A responder has verified its pointers. If the requester trusts it, it vouches for them, and sends
// neither their records nor their proofs. What is left are the node records, which do not depend on
// the object. A requester that keeps meeting the same servers asks for the names of those alone.
// It must ask again if it lacks one, so the slower the replies are, the longer it waits with that.

const (
	// nameLife is how long a name stands for a record. The host, which dials the server, learns the
	// addresses only from a record that arrives, and may forget them.
	nameLife = 10 * time.Second
	maxNames = 1024
	// Names suffice after minStreak successive lookups without a new record, and at least one per
	// streakUnit of the reply time. At worst, one lookup in twelve then repeats its queries, and the
	// mean delay from that is below streakUnit.
	minStreak, streakUnit = 4, time.Millisecond
)

// names holds the node records of the servers for which responders have lately vouched.
type names struct {
	records map[uint64]namedRecord
	since   mono.Time
	streak  int
}

type namedRecord struct {
	signed *wire.SignedRecord
	node   *wire.NodeRecord
	server idspace.ID
}

// suffice reports whether the next reply will probably name only records that are here.
func (ns *names) suffice(replyTime time.Duration, now mono.Time) bool {
	if now.Sub(ns.since) >= nameLife {
		clear(ns.records)
		ns.since, ns.streak = now, 0
	}
	return ns.streak >= max(minStreak, int(replyTime/streakUnit))
}

// restore replaces the names in m with their records, and reports whether it has them all.
func (ns *names) restore(m *wire.LocateReply) bool {
	for _, f := range m.Replicas {
		if f.Server != nil {
			continue
		}
		if f.Server = ns.records[f.Name].signed; f.Server == nil {
			ns.streak = 0
			return false
		}
	}
	return true
}

// decode is like the function decode, for a replica for which the responder vouches.
func (ns *names) decode(space idspace.Space, f *wire.FoundReplica) (decodedReplica, error) {
	r, ok := ns.records[f.Name]
	if !ok || !isSame(r.signed, f.Server) {
		node, err := f.Server.Node()
		if err != nil {
			return decodedReplica{}, err
		}
		r = namedRecord{f.Server, node, space.Truncate(node.ID())}
		if len(ns.records) >= maxNames {
			clear(ns.records)
		}
		ns.records[f.Name], ns.streak = r, 0
	}
	return decodedReplica{server: r.server, node: r.node, sequence: sequenceIn(f)}, nil
}

// vouch returns the entry for o in the reply to m, or nil if the requester needs its pointer.
func (o *offer) vouch(m *wire.Locate, now mono.Time) *wire.FoundReplica {
	node := o.Server.Node()
	if !m.Trusting || o.State != pointers.Live || node == nil {
		return nil
	}
	f, sequence := o.summary(now), o.Sequence()
	f.Name, f.Generation, f.Counter = fingerprint(0, o.Server.ID, pointers.Sequence{}, node.Stamp())|1, sequence.Generation, sequence.Counter
	return f
}

// omitNamed removes from a finished reply the node records that have names.
func omitNamed(m *wire.LocateReply) {
	for _, f := range m.Replicas {
		if f.Name != 0 {
			f.Server = nil
		}
	}
}
