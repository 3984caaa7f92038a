package hostnames

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// attribute is the attribute that holds a node's name.
const attribute = "host"

// NameOf returns the name of a node in the form of Clean, or "" if it has none.
func NameOf(n tapestry.NodeInfo) string { return Clean(n.Attributes[attribute]) }

// Clean makes a name one printable word of limited length. Other characters become underscores.
func Clean(name string) string {
	return strings.Map(func(r rune) rune {
		if r == ' ' || !unicode.IsPrint(r) {
			return '_'
		}
		return r
	}, fmt.Sprintf("%.*s", wire.MaxAttributeValue, name))
}

// Label formats a node as its ID, followed by its name if it has one.
func Label(id tapestry.ID, name string) string {
	if name == "" {
		return id.String()
	}
	return fmt.Sprintf("%s (%s)", id, name)
}

// ParseIdentity parses a complete node ID, a peer ID, or a multiaddr that ends in a peer ID.
func ParseIdentity(text string) (tapestry.ID, bool) {
	text = input.Identifier(text)
	if id, err := tapestry.ParseID(text); err == nil {
		return id, true
	}
	if i := strings.LastIndex(text, "/p2p/"); i >= 0 {
		text = text[i+len("/p2p/"):]
	}
	if input.CheckPeerID(text) != nil {
		return tapestry.ID{}, false
	}
	p, err := peer.Decode(text)
	// A short name such as "11" is a valid multihash too.
	return tapestry.NodeIDFromPeer(p), err == nil && len(p) >= len(tapestry.ID{})
}

// mention matches the forms in which messages refer to nodes.
var mention = regexp.MustCompile(`\b([0-9a-f]{8}|[0-9a-f]{40}|(12D3KooW|Qm)\w{44})\b`)

// MentionsNode reports whether Annotate might change text.
func MentionsNode(text string) bool { return mention.MatchString(text) }

// isLabeled reports whether text already has a name beside the ID of n.
func isLabeled(text string, n tapestry.NodeInfo) bool {
	return strings.Contains(text, n.ID.String()+" (") || strings.Contains(text, NameOf(n)+" ("+n.ID.Short())
}

// Annotate appends the cached names of the nodes whose IDs occur in a message. It does no I/O.
func (d *Directory) Annotate(text string) string {
	words := mention.FindAllString(text, maxListed)
	if len(words) == 0 {
		return text
	}
	known := d.known()
	var notes []string
	for _, word := range words {
		digits, short := word, word[:minDigits]
		if id, ok := ParseIdentity(word); ok {
			digits = id.String()
		}
		if digits != word { // Peer IDs all begin alike.
			short = "…" + word[len(word)-minDigits:]
		}
		for _, n := range known {
			if !hasDigits(n.ID, digits) || NameOf(n) == "" || isLabeled(text, n) {
				continue
			}
			if note := short + " is " + NameOf(n); !slices.Contains(notes, note) {
				notes = append(notes, note)
			}
		}
	}
	if len(notes) == 0 {
		return text
	}
	return text + " (" + strings.Join(notes, ", ") + ")"
}
