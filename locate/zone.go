package locate

import "github.com/tapestry-dolr/tapestry/locate/replicas"

// zone is a requester's preferred location for servers: a path of labels from the widest area to
// the narrowest, such as "eu/frankfurt/rack7".
type zone struct {
	label string
	only  bool // exclude servers outside the zone
}

// match returns the number of leading labels that the server's zone shares with z. ok is false if z
// excludes the server.
func (z zone) match(server string) (shared int, ok bool) {
	shared, within := replicas.ZoneMatch(z.label, server)
	return shared, within || !z.only
}
