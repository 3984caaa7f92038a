package fanout

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A start is the call of a handler.
type start struct{ seq, missed uint64 }

// A desk drives an order as a server does, with a clock of its own. It has no inbox.
type desk struct {
	order
	now    time.Time
	room   int
	saved  *wire.ServersHeader
	starts []start
}

// newDesk returns a desk whose queue holds the given number of empty messages.
func newDesk(capacity int) *desk {
	d := &desk{now: time.Unix(1, 0), room: 2 * capacity * messageOverhead}
	d.restart()
	return d
}

func (d *desk) restart() {
	d.room += d.queue.bytes
	d.order = newOrder(d.saved, &d.room, d.now)
}

// arrive returns which messages the server refuses or drops. h may be nil.
func (d *desk) arrive(m *wire.ServersMessage, h *wire.ServersHeader) (out string) {
	t := d.place(m, h, true, d.now)
	if d.isFull(t) {
		return "full"
	}
	if d.isStale(t, m) {
		d.refuse(t)
	}
	if !d.enter(t, true) {
		return "refused"
	}
	for t := d.overflow(d.now); t != nil; t = d.overflow(d.now) {
		out += fmt.Sprintln("drop", t.header.GetSeq())
	}
	return out
}

// advance lets time pass, and then starts a handler if one is due.
func (d *desk) advance(by time.Duration) {
	d.now = d.now.Add(by)
	if d.queue.current != nil || len(d.queue.turns) == 0 {
		return
	}
	if t, missed, _ := d.next(d.now); t != nil {
		d.saved, d.starts = d.note(), append(d.starts, start{t.header.GetSeq(), missed})
	}
}

// finish ends the running handler.
func (d *desk) finish() { d.queue.current = nil }

func (d *desk) call(seq uint64, data *datadriven.TestData) string {
	t := d.queue.current
	if i := slices.IndexFunc(d.queue.turns, func(t *turn) bool { return t.number.has(seq) }); i >= 0 {
		t = d.queue.turns[i]
	}
	wait := d.untilBehind(t, creditPerCall, stallTimeoutOf(data.HasArg("nested"), data.HasArg("published")), d.now)
	if wait <= 0 {
		return "returns"
	}
	return fmt.Sprint("waits ", wait)
}

// setOf parses an argument of the form key=(1,4-6).
func setOf(data *datadriven.TestData, key string) (set spans) {
	arg, _ := data.Arg(key)
	for _, text := range arg.Vals {
		lo, hi, isRange := strings.Cut(text, "-")
		if !isRange {
			hi = lo
		}
		set = set.plus(between(numberOf(lo), numberOf(hi)+1))
	}
	return set
}

func numberOf(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64)
	return n
}

// TestOrderStories runs the files in testdata/order. The commands are:
//
//	new CAPACITY                        a server without any state
//	arrive SEQ [first=N] [held=SET] [running=SET] [unknown=SET] [repair]
//	call SEQ [nested] [published]       whether the sender's call returns before the handler has
//	unordered                           a message without a header arrives; it is shown as 0
//	finish                              the handler returns
//	wait DURATION
//	restart
func TestOrderStories(t *testing.T) {
	t.Parallel()
	datadriven.Walk(t, "testdata/order", func(t *testing.T, path string) {
		d := newDesk(100)
		datadriven.RunTest(t, path, func(t *testing.T, data *datadriven.TestData) string {
			var out []string
			var passed time.Duration
			switch data.Cmd {
			case "new":
				d = newDesk(int(numberOf(data.CmdArgs[0].Key)))
			case "arrive":
				h := &wire.ServersHeader{
					Seq: numberOf(data.CmdArgs[0].Key), First: 1,
					Held: setOf(data, "held").pack(), Running: setOf(data, "running").pack(), Unknown: setOf(data, "unknown").pack(),
				}
				data.MaybeScanArgs(t, "first", &h.First)
				out = append(out, d.arrive(&wire.ServersMessage{Repair: data.HasArg("repair")}, h))
			case "unordered":
				out = append(out, d.arrive(new(wire.ServersMessage), nil))
			case "call":
				out = append(out, d.call(numberOf(data.CmdArgs[0].Key), data))
			case "finish":
				d.finish()
			case "wait":
				passed, _ = time.ParseDuration(data.CmdArgs[0].Key)
			case "restart":
				d.restart()
			default:
				t.Fatalf("unknown command %q", data.Cmd)
			}
			d.advance(passed)
			for _, s := range d.starts {
				out = append(out, fmt.Sprintf("start %d, missed %d", s.seq, s.missed))
			}
			d.starts = nil
			return strings.TrimSpace(strings.Join(out, "\n"))
		})
	})
}
