package smallworld

import "time"

// Plan is a small initial overlay and the membership changes to apply to it.
type Plan struct {
	Name string
	// Salt changes the identifiers of the nodes.
	Salt uint64
	// Members is how many machines are in the overlay at the start: those from 0 to Members-1.
	Members int
	// Acts can happen at any time and in any order, each once.
	Acts []Act
}

// Act is a join, leave or crash of one machine.
type Act struct {
	What What
	Who  int
	// Seeds are the machines that a joining machine knows.
	Seeds []int
}

// What is the type of an Act.
type What uint8

// The acts.
const (
	Join What = iota
	Leave
	Crash
)

var whatNames = [...]string{"joins", "leaves", "crashes"}

// String returns the act as a verb.
func (w What) String() string { return whatNames[w] }

// Bounds limits an exploration.
type Bounds struct {
	Depth  int // maximum number of choices in an interleaving
	States int // stop deepening when the estimated number of states exceeds this
	// Patience is the timeout, in virtual time, for the overlay to converge.
	Patience time.Duration
}

// Plans returns the standard plans, which combine concurrent joins, leaves and crashes.
func Plans(salt uint64) []Plan {
	of := func(name string, members int, acts ...Act) Plan {
		return Plan{Name: name, Salt: salt, Members: members, Acts: acts}
	}
	join := func(who int, seeds ...int) Act { return Act{What: Join, Who: who, Seeds: seeds} }
	return []Plan{
		of("two join a founder", 1, join(1, 0), join(2, 0)),
		of("one joins by way of one that joins", 1, join(1, 0), join(2, 1, 0)),
		of("three join a founder", 1, join(1, 0), join(2, 0), join(3, 0)),
		of("two join two members", 2, join(2, 0), join(3, 1)),
		of("one joins while its seed leaves", 2, join(2, 1, 0), Act{What: Leave, Who: 1}),
		of("one joins while its seed crashes", 2, join(2, 1, 0), Act{What: Crash, Who: 1}),
		of("one joins while another member crashes", 3, join(3, 0), Act{What: Crash, Who: 2}),
		of("one joins while its surrogate may crash", 2, join(2, 0), Act{What: Crash, Who: 1}),
		of("one joins while a neighbor leaves", 3, join(3, 0), Act{What: Leave, Who: 2}),
		of("one leaves while another crashes", 4, Act{What: Leave, Who: 1}, Act{What: Crash, Who: 2}),
		of("two leave at once", 4, Act{What: Leave, Who: 1}, Act{What: Leave, Who: 2}),
	}
}

func (p *Plan) machines() int {
	n := p.Members
	for _, a := range p.Acts {
		n = max(n, a.Who+1)
	}
	return n
}
