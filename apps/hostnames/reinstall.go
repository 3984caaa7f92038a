package hostnames

import (
	"net"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// An endpoint is what a host may keep when it is reinstalled and gets a new node ID. The name alone
// does not suffice, because many hosts and nodes may share it.
type endpoint struct {
	name    string
	address string
}

// Reinstalled reports whether a new node has taken the name and the address of a node. It does no
// I/O.
func (d *Directory) Reinstalled(id tapestry.ID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	e, ok := d.entries.Peek(id)
	return ok && e.displaced
}

// confirm records a response of the node of e, and marks the node that it succeeds. It requires
// d.mu.
func (d *Directory) confirm(e *entry, info tapestry.NodeInfo) {
	isNew := e.confirmed.IsZero()
	e.name = NameOf(info)
	e.confirmed = time.Now()
	e.displaced = false
	at := endpoint{e.name, Clean(info.Address)}
	if _, _, err := net.SplitHostPort(at.address); err != nil || at.name == "" {
		return
	}
	if previous, ok := d.endpoints.Peek(at); ok && isNew {
		previous.displaced = true
	}
	d.endpoints.Add(at, e)
}
