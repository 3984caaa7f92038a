//go:build long

package sim

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// An operationKind makes the request of one row of the table. o has four servers, and unused none.
type operationKind struct {
	name    string
	want    env.Status
	request func(c env.Call, o, unused idspace.ID, until mono.Time) env.Local
}

var operationKinds = []operationKind{
	{"default lookup", env.OK, func(c env.Call, o, _ idspace.ID, until mono.Time) env.Local {
		return &env.LocateRequest{Call: c, GUID: o, App: app, Goal: env.GoalNearest, Limit: 4, Early: true, Deadline: until}
	}},
	{"lookup with `First`", env.OK, func(c env.Call, o, _ idspace.ID, until mono.Time) env.Local {
		return &env.LocateRequest{Call: c, GUID: o, App: app, Goal: env.GoalFirst, Limit: 4, Early: true, Deadline: until}
	}},
	{"first message and its reply", env.OK, func(c env.Call, o, _ idspace.ID, until mono.Time) env.Local {
		return &env.SendRequest{Call: c, Key: o, Object: true, App: app, Payload: payload(c), Deadline: until}
	}},
	{"miss", env.Absent, func(c env.Call, _, unused idspace.ID, until mono.Time) env.Local {
		return &env.LocateRequest{Call: c, GUID: unused, App: app, Goal: env.GoalNearest, Limit: 4, Early: true, Deadline: until}
	}},
	{"publish", env.OK, func(c env.Call, _, unused idspace.ID, until mono.Time) env.Local {
		return &env.PublishRequest{Call: c, GUID: unused, App: app, Deadline: until}
	}},
}

// isPartOfOperation reports whether m is a request, reply or pointer of one of operationKinds.
func isPartOfOperation(m wire.Message) bool {
	switch m := m.(type) {
	case *wire.Routed:
		return m.BodyKind == wire.BodyKind_BODY_LOCATE || m.BodyKind == wire.BodyKind_BODY_MESSAGE || m.BodyKind == wire.BodyKind_BODY_PUBLISH
	case *wire.Deposit:
		return true
	}
	return false
}

// cellOf has random nodes make operations of one kind, and returns their cell of the table.
func (r *run) cellOf(t *testing.T, kind operationKind) string {
	const count = 600
	hooks := r.world.Hooks
	defer func() { r.world.Hooks = hooks }()
	var frames, bytes, dials, failed float64
	var times []time.Duration
	pairs := map[[2]idspace.ID]bool{} // a requester, and a server of its object
	untimed := map[env.Call]mono.Time{}
	firstResult := func(c env.Call) {
		if began, ok := untimed[c]; ok {
			times = append(times, r.world.Now().Sub(began))
			delete(untimed, c)
		}
	}
	r.world.Hooks.Found = func(_ *world.Host, f *env.Found) { firstResult(f.Call) }
	r.world.Hooks.Sent = func(_, _ *world.Host, m wire.Message, _, _ int) {
		if isPartOfOperation(m) {
			frames++
			bytes += float64(proto.Size(m))
		}
	}
	r.world.Hooks.Dialed = func(from *world.Host, to idspace.ID, m wire.Message) {
		if isPartOfOperation(m) || pairs[[2]idspace.ID{from.ID(), to}] {
			dials++
		}
	}
	for i := range count {
		from, o := r.anybody(), r.objects[i%len(r.objects)]
		for _, s := range o.servers {
			pairs[[2]idspace.ID{from.host.ID(), s.member.host.ID()}] = true
		}
		r.ask(from, &callback{done: func(out *env.Outcome) {
			firstResult(out.Call)
			if out.Status != kind.want {
				failed++
			}
		}}, func(c env.Call) env.Local {
			untimed[c] = r.world.Now()
			return kind.request(c, o.guid, r.guid(), r.world.Now().Add(deadline))
		})
		r.world.Run(5 * time.Millisecond)
	}
	r.world.Run(3 * time.Second)
	if len(times) < count || failed > count/100 {
		t.Fatalf("%s among %d nodes: %d of %d have ended, and %.0f have failed", kind.name, r.cfg.Nodes, len(times), count, failed)
	}
	slices.Sort(times)
	return fmt.Sprintf("%d / %d ms, %.0f frames, %.1f kB, %.1f dials",
		times[count/2].Milliseconds(), times[count*9/10].Milliseconds(), frames/count, bytes/count/1000, dials/count)
}

// TestCostsAtScale makes the table of docs/measurements/performance.md, and fails if the page has
// another.
func TestCostsAtScale(t *testing.T) {
	t.Parallel()
	rows := []string{"| operation |", "| --- |"}
	for _, kind := range operationKinds {
		rows = append(rows, "| "+kind.name+" |")
	}
	for _, size := range []struct {
		nodes int
		name  string
	}{{100, "100"}, {1000, "1,000"}, {4000, "4,000"}} {
		r := quietOverlay(t, small(size.nodes), 400)
		r.world.Run(140 * time.Second) // Coordinates take minutes to converge.
		rows[0], rows[1] = rows[0]+" "+size.name+" nodes |", rows[1]+" --- |"
		for i, kind := range operationKinds {
			rows[2+i] += " " + r.cellOf(t, kind) + " |"
		}
	}
	table := strings.Join(rows, "\n")
	t.Log("\n" + table)
	page, err := os.ReadFile("../../docs/measurements/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), table) {
		t.Error("docs/measurements/performance.md has other figures: replace its table with this one")
	}
}
