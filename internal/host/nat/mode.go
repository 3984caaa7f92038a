package nat

// Mode selects whether a node is a member of the overlay or a client of members.
type Mode uint8

// The modes.
const (
	Auto   Mode = iota // a member, except while the host is known to be unreachable
	Server             // always a member
	Client             // always a client
)
