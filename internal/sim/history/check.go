package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Finding is a lookup result that was not valid at any time between the request and the response.
type Finding struct {
	Object idspace.ID
	Absent bool // the object was wrongly reported absent; if false, a stale server was returned
	Text   string
}

// state is the model of an object: one byte per server, holding one of the constants below.
type state string

const (
	none = 'n' + iota
	publishing
	published
	fading
)

// Check returns a Finding for every invalid lookup result in the log.
func (l *Log) Check() (all []Finding) {
	for _, id := range l.order {
		o := l.objects[id]
		states := o.states()
		for _, a := range o.answers {
			if !slices.ContainsFunc(states[o.before(a.asked):o.before(a.at)+1], a.validIn) {
				all = append(all, o.finding(id, a))
			}
		}
	}
	return all
}

// states returns the object's initial state, followed by its state after each event.
func (o *object) states() []state {
	states := []state{state(strings.Repeat(string(rune(none)), len(o.servers)))}
	for _, ev := range o.events {
		states = append(states, states[len(states)-1].after(ev))
	}
	return states
}

// before returns how many events were before the given time.
func (o *object) before(at Stamp) int {
	n, _ := slices.BinarySearchFunc(o.events, at, func(ev event, at Stamp) int { return cmp.Compare(ev.at, at) })
	return n
}

func (s state) after(ev event) state {
	is := s[ev.server]
	switch ev.kind {
	case begun:
		if is != published {
			is = publishing
		}
	case done:
		if is == publishing {
			is = published
		}
	case ending:
		is = fading
	case gone:
		is = none
	}
	return s[:ev.server] + state(rune(is)) + s[ev.server+1:]
}

// validIn reports whether the result is valid in state s. A server that first appears in the log
// after the result counts as unpublished.
func (a answer) validIn(s state) bool {
	if !a.absent {
		return s[a.server] != none
	}
	for i, out := range a.unreachable {
		if !out && s[i] == published {
			return false
		}
	}
	return true
}

func (o *object) finding(id idspace.ID, a answer) Finding {
	var b strings.Builder
	fmt.Fprintf(&b, "%s; asked at %d, answered at %d:", a.description, a.asked, a.at)
	for _, ev := range o.events {
		if a.absent || ev.server == a.server {
			fmt.Fprintf(&b, " %s %s at %d,", o.servers[ev.server].Short(), names[ev.kind], ev.at)
		}
	}
	return Finding{Object: id, Absent: a.absent, Text: strings.TrimSuffix(b.String(), ",")}
}

var names = [...]string{"begun", "done", "ending", "gone"}
