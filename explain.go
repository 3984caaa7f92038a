package tapestry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Explanation says hop by hop how a search for an object went. There is one path for each root of
// the object.
type Explanation struct {
	GUID     GUID
	App      AppID
	Answer   string // found, absent or unknown
	Replicas []Replica
	Silent   *SilentError // the last server, if the object is absent because that has stopped answering; else nil
	Paths    []Path       // how each root was asked
	// Laid has the paths to the roots on which this node has just published the object again. It is
	// empty if this node does not serve the object.
	Laid []Path
}

// Path is the path of one request.
type Path struct{ Hops []Hop }

// Hop is one node on a path.
type Hop struct {
	Node     ID
	Rule     string        // why the request went on so: slot, backup, closer; where it ended: root, pointer
	Level    int           // of the neighbor map, where the next hop was found
	Digit    int           // at that level
	Pointers int           // pointers to the object that the node has
	RTT      time.Duration // of the link to the next hop
	Held     time.Duration // how long the node had the request
}

// Explain searches for g as LocateObject does, and says for each hop why it was chosen, what it had
// and how long it took. If the object is absent, or its roots could not be asked, that is an answer
// here and not an error.
func (n *Node) Explain(ctx context.Context, g GUID, app AppID) (Explanation, error) {
	key := pointers.Key{GUID: g, App: string(app)}
	if err := checkApp("explain", key); err != nil {
		return Explanation{}, err
	}
	out, err := n.do(ctx, "explain", g, func(c env.Call, until mono.Time) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: string(app), Limit: wire.MaxFound, Explain: true, Deadline: until}
	})
	x := Explanation{GUID: g, App: app, Answer: "found"}
	switch {
	case errors.Is(err, ErrNotFound):
		x.Answer = "absent"
		errors.As(err, &x.Silent)
	case errors.Is(err, ErrUnknown):
		x.Answer = "unknown"
	case err != nil:
		return x, err
	}
	for _, r := range out.Replicas {
		at, err := replicaOf(r)
		if err != nil {
			return x, err
		}
		x.Replicas = append(x.Replicas, at)
	}
	x.Paths = pathsOf(out.Ways)
	x.Laid, err = n.publishAgain(ctx, key)
	return x, err
}

// publishAgain publishes an object again and returns the paths, if this node serves it.
func (n *Node) publishAgain(ctx context.Context, key pointers.Key) ([]Path, error) {
	if !n.publisher.Serves(key) {
		return nil, nil
	}
	out, err := n.do(ctx, "publish", key.GUID, publisher.PublishRequest(key, true))
	if err != nil {
		return nil, err
	}
	return pathsOf(out.Ways), nil
}

func pathsOf(all []env.Way) []Path {
	var paths []Path
	for _, way := range all {
		paths = append(paths, pathOf(way.Hops))
	}
	return paths
}

func pathOf(notes []*wire.HopNote) Path {
	var p Path
	for _, h := range notes {
		p.Hops = append(p.Hops, Hop{
			Node: wire.ID(h.Node), Rule: h.Rule.Name(), Level: int(h.Level), Digit: int(h.Digit),
			Pointers: int(h.Pointers), RTT: micros(h.RttUs), Held: micros(h.HeldUs),
		})
	}
	return p
}

func micros(us uint64) time.Duration { return time.Duration(us) * time.Microsecond }

// String returns the explanation as text, with a table for each path.
func (x Explanation) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s is %s\n", x.GUID, x.Answer)
	if x.Silent != nil {
		fmt.Fprintf(&b, "  %v\n", x.Silent)
	}
	for _, r := range x.Replicas {
		fmt.Fprintf(&b, "  server %s  %v\n", r.ID, r.RTT.Round(time.Microsecond))
	}
	describePaths(&b, "asked", x.Paths)
	describePaths(&b, "laid to", x.Laid)
	return b.String()
}

func describePaths(b *strings.Builder, what string, paths []Path) {
	for i, p := range paths {
		fmt.Fprintf(b, "\n%s root %d\n", what, i+1)
		w := tabwriter.NewWriter(b, 0, 0, 2, ' ', 0)
		fmt.Fprintln(w, "NODE\tRULE\tSLOT\tPOINTERS\tLINK\tHELD")
		for _, h := range p.Hops {
			fmt.Fprintf(w, "%s\t%s\t%d %x\t%d\t%v\t%v\n", h.Node, h.Rule, h.Level, h.Digit, h.Pointers, roughly(h.RTT), roughly(h.Held))
		}
		w.Flush()
	}
}

// roughly returns a duration with two digits.
func roughly(d time.Duration) time.Duration {
	for unit := time.Microsecond; ; unit *= 10 {
		if d/100 < unit { // others have told d, and it may be as large as it gets
			return d.Round(unit)
		}
	}
}
