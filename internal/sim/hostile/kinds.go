package hostile

import (
	"fmt"
	"slices"
	"strings"
)

// Kinds is a set of attacks.
type Kinds uint8

// The attacks.
const (
	Drop  Kinds = 1 << iota // acknowledge messages and pointers, then discard them
	Root                    // reply to every request as a root that has no pointers
	Names                   // list only malicious nodes in gossip, hole checks and joins
	Near                    // appear three times nearer, and echo the peer's coordinate
	Dead                    // report honest nodes and servers as dead
	Catch                   // trap joining nodes in an overlay of malicious nodes
	// Partial lists only malicious servers in replies to lookups. It needs the pointers and replies
	// that Drop and Root discard, so All does not include it.
	Partial
	All = Drop | Root | Names | Near | Dead | Catch
)

var names = []string{"drop", "root", "names", "near", "dead", "catch", "partial"}

// Has reports whether k has one of the attacks in other.
func (k Kinds) Has(other Kinds) bool { return k&other != 0 }

// Parse reads names separated by commas, or "all".
func Parse(text string) (k Kinds, err error) {
	if text == "all" {
		return All, nil
	}
	for name := range strings.SplitSeq(text, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return 0, fmt.Errorf("%q is no kind of attack: want all, or some of %s", name, strings.Join(names, ", "))
		}
		k |= 1 << i
	}
	return k, nil
}

// String returns the text that Parse reads.
func (k Kinds) String() string {
	if k == All {
		return "all"
	}
	var some []string
	for i, name := range names {
		if k.Has(1 << i) {
			some = append(some, name)
		}
	}
	return strings.Join(some, ",")
}
