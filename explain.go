package tapestry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// An Explanation is a hop-by-hop trace of a lookup, with one path for each root of the object.
type Explanation struct {
	GUID     GUID
	App      AppID
	Answer   string // "found", "absent" or "unknown"
	Reason   string // why the answer is unknown
	Replicas []Replica
	Silent   *SilentError // set if no server is found, and the last one is unresponsive
	Paths    []Path       // the lookup's path toward each root
	// Laid holds the paths along which this node has just republished the object. It is empty if this
	// node does not serve the object.
	Laid []Path
}

// A Path is the route that one request took.
type Path struct {
	Hops []Hop
	Key  ID // in an Explanation, the salted key toward which the request was routed
}

// A Hop is one node on a [Path].
type Hop struct {
	Node     ID
	Rule     string        // how the next hop was chosen (slot, backup, closer), or why the request ended (root, pointer)
	Level    int           // neighbor map level of the next hop
	Digit    int           // neighbor map digit of the next hop
	Pointers int           // number of pointers to the object stored at the node
	RTT      time.Duration // round-trip time of the link to the next hop
	Held     time.Duration // time that the request spent at the node
}

// Explain looks up g like [Node.LocateObject], and reports each hop: why it was chosen, how many
// pointers it had, and how long it took. An absent object or unreachable roots are reported in
// Explanation.Answer, not as an error. If this node serves the object, Explain also republishes it
// to trace the publish paths.
func (n *Node) Explain(ctx context.Context, g GUID, app AppID) (Explanation, error) {
	key := keyOf(g, app)
	if err := overlay.CheckApp("explain", key); err != nil {
		return Explanation{}, publicError(err)
	}
	out, err := overlayOf(n).Do(ctx, "explain", g, func(c env.Call, until mono.Time) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: string(app), Limit: wire.MaxFound, Explain: true, Deadline: until}
	})
	x := Explanation{GUID: g, App: app, Answer: "found"}
	switch {
	case errors.Is(err, ErrNotFound):
		x.Answer = "absent"
	case errors.Is(err, ErrUnknown):
		x.Answer = "unknown"
		x.Reason = errors.Unwrap(err).Error() // without the OpError's prefix
	case err != nil:
		return x, publicError(err)
	}
	errors.As(publicError(err), &x.Silent)
	for _, r := range out.Replicas {
		at, err := overlayOf(n).ReplicaOf(r)
		if err != nil {
			return x, publicError(err)
		}
		x.Replicas = append(x.Replicas, Replica(at))
	}
	x.Paths = n.pathsOf(g, out.Ways)
	x.Laid, err = n.tracePublish(ctx, key)
	return x, publicError(err)
}

// tracePublish republishes an object and returns the paths taken. It does nothing if this node does
// not serve the object.
func (n *Node) tracePublish(ctx context.Context, key pointers.Key) ([]Path, error) {
	if !overlayOf(n).Serves(key) {
		return nil, nil
	}
	out, err := overlayOf(n).Do(ctx, "publish", key.GUID, func(c env.Call, until mono.Time) env.Local {
		// The object may have been withdrawn since the check above.
		return &env.PublishRequest{Call: c, GUID: key.GUID, App: key.App, Deadline: until, Explain: true, IfServed: true}
	})
	if err != nil {
		return nil, err
	}
	return n.pathsOf(key.GUID, out.Ways), nil
}

// pathsOf converts the routes of an object's keys, which are in the order of their salts.
func (n *Node) pathsOf(g GUID, all []env.Way) []Path {
	var paths []Path
	for salt, way := range all {
		p := Path{Key: idspace.Hex.Salted(g, salt, n.settings.roots)}
		for _, h := range way.Hops {
			p.Hops = append(p.Hops, Hop{
				Node: wire.ID(h.Node), Rule: h.Rule.Name(), Level: int(h.Level), Digit: int(h.Digit),
				Pointers: int(h.Pointers), RTT: micros(h.RttUs), Held: micros(h.HeldUs),
			})
		}
		paths = append(paths, p)
	}
	return paths
}

func micros(us uint64) time.Duration { return time.Duration(us) * time.Microsecond }

// String formats the explanation as text, with one table per path.
func (x Explanation) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s is %s\n", x.GUID, x.Answer)
	if x.Silent != nil {
		fmt.Fprintf(&b, "  %v\n", x.Silent)
	} else if x.Reason != "" {
		fmt.Fprintf(&b, "  %s\n", x.Reason)
	}
	for _, r := range x.Replicas {
		fmt.Fprintf(&b, "  server %s  %v\n", r.ID, r.RTT.Round(time.Microsecond))
	}
	describePaths(&b, "lookup", x.Paths)
	describePaths(&b, "publish", x.Laid)
	return b.String()
}

func describePaths(b *strings.Builder, what string, paths []Path) {
	for i, p := range paths {
		fmt.Fprintf(b, "\n%s toward key %d, %s\n", what, i+1, p.Key)
		w := tabwriter.NewWriter(b, 0, 0, 2, ' ', 0)
		fmt.Fprintln(w, "NODE\tMATCHED\tPOINTERS\tSTEP\tRTT\tDELAY")
		for _, h := range p.Hops {
			matched := idspace.Hex.CommonPrefix(h.Node, p.Key)
			fmt.Fprintf(w, "%s\t%d\t%d\t%s\t%v\t%v\n", h.Node, matched, h.Pointers, h.step(p.Key), roughly(h.RTT), roughly(h.Held))
		}
		w.Flush()
	}
}

// step says what a node has done with a request for key.
func (h Hop) step(key ID) string {
	switch h.Rule {
	case "pointer":
		return "meets a pointer"
	case "root":
		return "is the root"
	case "closer":
		return "to a node closer to the root"
	case "slot", "backup":
	default:
		return h.Rule
	}
	text := fmt.Sprintf("level %d, digit %x", h.Level, h.Digit)
	if h.Level >= 0 && h.Level < idspace.Hex.Digits() { // It comes from a peer.
		if wanted := int(idspace.Hex.Digit(key, h.Level)); wanted != h.Digit {
			text += fmt.Sprintf(" as surrogate for %x", wanted)
		}
	}
	if h.Rule == "backup" {
		text += ", by a backup"
	}
	return text
}

// roughly rounds d to two significant digits, with a resolution of at most a microsecond.
func roughly(d time.Duration) time.Duration {
	for unit := time.Microsecond; ; unit *= 10 {
		if d/100 < unit { // Divide instead of multiplying: d comes from a peer and could overflow.
			return d.Round(unit)
		}
	}
}
