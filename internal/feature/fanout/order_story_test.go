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

// A desk drives an order as a server does, with a clock of its own.
type desk struct {
	*order
	now     time.Time
	saved   *wire.ServersHeader
	starts  []start
	pending []*turn
	running []*turn
	inbox   map[uint64]outcome
}

func newDesk() *desk {
	d := &desk{now: time.Unix(1, 0), inbox: map[uint64]outcome{}}
	d.restart()
	return d
}

func (d *desk) restart() {
	d.order = newOrder(d.saved, func(seq uint64) outcome { return d.inbox[seq] }, d.now)
	d.pending, d.running = nil, nil
}

// arrive returns why the message is not accepted, if it is not.
func (d *desk) arrive(m *wire.ServersMessage, h *wire.ServersHeader) (refusal string) {
	t, full := d.place(m, h, true, d.now)
	switch {
	case full:
		return "full"
	case d.inbox[h.Seq] != unseen:
		return "refused"
	case t.isStale(m):
		t.refuse()
	}
	if !t.enter(true, d.now) {
		return "refused"
	}
	d.pending = append(d.pending, t)
	return ""
}

// advance lets time pass, and then starts the handlers that are due.
func (d *desk) advance(by time.Duration) {
	d.now = d.now.Add(by)
	for i := 0; i < len(d.pending); i++ {
		t := d.pending[i]
		if wait, _ := t.untilTurn(d.now); wait > 0 {
			continue
		}
		missed, unsaved := t.take(d.now)
		if unsaved {
			d.saved = d.note()
		}
		t.pass(false)
		d.inbox[t.header.Seq] = handled
		d.starts, d.running = append(d.starts, start{t.header.Seq, missed}), append(d.running, t)
		d.pending = slices.Delete(d.pending, i, i+1)
		i = -1
	}
}

// finish ends the oldest running handler.
func (d *desk) finish() {
	if len(d.running) > 0 {
		d.running[0].pass(true)
		d.running = d.running[1:]
	}
}

func (d *desk) call(seq uint64, _ *datadriven.TestData) string {
	for _, t := range d.pending {
		if t.header.Seq == seq {
			if behind, _ := t.isBehind(creditPerCall); behind {
				return "returns"
			}
		}
	}
	return "waits"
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
//	new                                 a server without any state
//	arrive SEQ [first=N] [held=SET] [running=SET] [unknown=SET] [repair]
//	call SEQ                            whether the sender's call returns before the handler has
//	finish                              the handler returns
//	wait DURATION
//	restart
func TestOrderStories(t *testing.T) {
	t.Parallel()
	datadriven.Walk(t, "testdata/order", func(t *testing.T, path string) {
		d := newDesk()
		datadriven.RunTest(t, path, func(t *testing.T, data *datadriven.TestData) string {
			var out []string
			var passed time.Duration
			switch data.Cmd {
			case "new":
				d = newDesk()
			case "arrive":
				h := &wire.ServersHeader{
					Seq: numberOf(data.CmdArgs[0].Key), First: 1, TimeoutMs: 60_000, KeepMs: 60_000,
					Held: setOf(data, "held").pack(), Running: setOf(data, "running").pack(), Unknown: setOf(data, "unknown").pack(),
				}
				data.MaybeScanArgs(t, "first", &h.First)
				out = append(out, d.arrive(&wire.ServersMessage{Repair: data.HasArg("repair")}, h))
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
