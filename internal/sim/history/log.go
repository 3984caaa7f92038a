package history

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Log is the history of objects. Its methods must be called in the order of the events. The zero
// Log is empty.
type Log struct {
	objects map[idspace.ID]*object
	order   []idspace.ID // objects in order of first appearance
	stamp   Stamp
}

// Stamp is a logical time in a Log. Every event has a distinct Stamp.
type Stamp int64

// object is the history of one object.
type object struct {
	servers []idspace.ID // in order of first appearance; a state is indexed the same way
	events  []event      // in chronological order
	answers []answer
}

// event is a state transition of one server of an object.
type event struct {
	at     Stamp
	kind   kind
	server int
}

type kind uint8

const (
	begun kind = iota
	done
	ending
	gone
)

// answer is one lookup result, with the times of its request and response.
type answer struct {
	asked, at   Stamp
	absent      bool
	server      int    // index of the returned server, unless absent
	unreachable []bool // if absent: which servers the requester could not reach
	description string // description for error reports
}

// Counts holds the numbers of objects, events and lookup results in a Log.
type Counts struct {
	Objects, Happened, Found, Absent int
}

// Begun records that a server has started to publish an object.
func (l *Log) Begun(o, server idspace.ID) { l.happened(o, server, begun) }

// Done records that a publish has been acknowledged.
func (l *Log) Done(o, server idspace.ID) { l.happened(o, server, done) }

// Ending records that the server has started to withdraw the object, is leaving, or has crashed.
func (l *Log) Ending(o, server idspace.ID) { l.happened(o, server, ending) }

// Gone records that lookups started from now on must not return the server.
func (l *Log) Gone(o, server idspace.ID) { l.happened(o, server, gone) }

// Asked returns the start time for a new lookup, to be passed to Found or Absent.
func (l *Log) Asked() Stamp { return l.now() }

// Found records that a lookup started at since has returned server.
func (l *Log) Found(o, server idspace.ID, since Stamp, told string) {
	x := l.object(o)
	x.answers = append(x.answers, answer{asked: since, at: l.now(), server: x.number(server), description: told})
}

// Absent records that a lookup started at since has reported the object absent. reached reports
// whether the requester could reach a server throughout the lookup.
func (l *Log) Absent(o idspace.ID, since Stamp, reached func(server idspace.ID) bool, told string) {
	x := l.object(o)
	beyond := make([]bool, len(x.servers))
	for i, s := range x.servers {
		beyond[i] = !reached(s)
	}
	x.answers = append(x.answers, answer{asked: since, at: l.now(), absent: true, unreachable: beyond, description: told})
}

// Counts returns the size of the Log.
func (l *Log) Counts() (c Counts) {
	c.Objects = len(l.order)
	for _, o := range l.objects { // unordered: sums
		c.Happened += len(o.events)
		for _, a := range o.answers {
			if a.absent {
				c.Absent++
			} else {
				c.Found++
			}
		}
	}
	return c
}

func (l *Log) happened(o, server idspace.ID, k kind) {
	x := l.object(o)
	x.events = append(x.events, event{l.now(), k, x.number(server)})
}

func (l *Log) now() Stamp {
	l.stamp++
	return l.stamp
}

func (l *Log) object(id idspace.ID) *object {
	o := l.objects[id]
	if o == nil {
		if l.objects == nil {
			l.objects = make(map[idspace.ID]*object)
		}
		o = new(object)
		l.objects[id] = o
		l.order = append(l.order, id)
	}
	return o
}

// number returns the index of a server in the model.
func (o *object) number(server idspace.ID) int {
	i := slices.Index(o.servers, server)
	if i < 0 {
		i = len(o.servers)
		o.servers = append(o.servers, server)
	}
	return i
}
