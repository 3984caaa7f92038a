package hosts

import (
	"net"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// An endpoint is what a host may keep when it is reinstalled and gets a new node ID. The name alone
// does not suffice, because all nodes of one host share it.
type endpoint struct {
	name string
	ip   string // empty for any
	port string
}

// Reinstalled reports whether a node that failed at the given time has a successor with its name:
// either at the same address, or a node with the same port that was first seen after the failure.
// It does no I/O.
func (d *Directory) Reinstalled(id tapestry.ID, failed time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	e, ok := d.entries.Peek(id)
	return ok && (e.displaced || e.namesakeSeen.After(failed))
}

// confirm records a response of the node of e, and marks the nodes that it may succeed. It requires
// d.mu.
func (d *Directory) confirm(e *entry, info tapestry.NodeInfo) {
	isNew := e.confirmed.IsZero()
	e.name = NameOf(info)
	e.confirmed = time.Now()
	e.displaced = false
	ip, port, err := net.SplitHostPort(Clean(info.Address))
	if err != nil || e.name == "" {
		return
	}
	if previous := d.occupy(endpoint{e.name, ip, port}, e); previous != nil && isNew {
		previous.displaced = true
	}
	if previous := d.occupy(endpoint{name: e.name, port: port}, e); previous != nil && isNew {
		previous.namesakeSeen = e.confirmed
	}
}

// occupy makes e the latest node at an endpoint, and returns the previous one or nil.
func (d *Directory) occupy(at endpoint, e *entry) *entry {
	previous, _ := d.endpoints.Peek(at)
	d.endpoints.Add(at, e)
	return previous
}
