package daemon

import (
	"errors"
	"maps"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
)

// accessLists holds the allow list and the revocation list. Its maps are never modified.
type accessLists struct {
	allowFile   string // empty if all peers are allowed
	allowed     map[tapestry.ID]bool
	revokedFile string
	revoked     revocations
}

func (l accessLists) allows(id tapestry.ID) bool { return l.allowFile == "" || l.allowed[id] }

// excludes reports whether the lists shut out a node, whatever certificate it has.
func (l accessLists) excludes(id tapestry.ID) bool {
	return !l.allows(id) || l.revoked[revocation{node: id}]
}

// filter returns the allow list as a function, or nil if there is none.
func (l accessLists) filter() func(peer.ID) bool {
	if l.allowFile == "" {
		return nil
	}
	return func(p peer.ID) bool { return l.allows(tapestry.NodeIDFromPeer(p)) }
}

// replacedBy returns the lists of next, and those of l that next lacks.
func (l accessLists) replacedBy(next accessLists) accessLists {
	if next.allowFile != "" {
		l.allowFile, l.allowed = next.allowFile, next.allowed
	}
	if next.revokedFile != "" {
		l.revokedFile, l.revoked = next.revokedFile, next.revoked
	}
	return l
}

// narrowedBy returns lists that admit only the peers that both l and next admit.
func (l accessLists) narrowedBy(next accessLists) accessLists {
	next.allowed = maps.Clone(next.allowed)
	maps.DeleteFunc(next.allowed, func(id tapestry.ID, _ bool) bool { return !l.allows(id) })
	both := revocations{}
	maps.Copy(both, l.revoked)
	maps.Copy(both, next.revoked)
	next.revoked = both
	return l.replacedBy(next)
}

// changedSince returns the keys of the lists whose path or contents differ from those of former.
func (l accessLists) changedSince(former accessLists) (keys []string) {
	if l.allowFile != former.allowFile || !maps.Equal(l.allowed, former.allowed) {
		keys = append(keys, "allow_file")
	}
	if l.revokedFile != former.revokedFile || !maps.Equal(l.revoked, former.revoked) {
		keys = append(keys, "revoked_file")
	}
	return keys
}

// salvageLists returns what is usable of the lists in two files, whose paths may be empty. Each
// valid line of a revocation list counts. An allow list must be valid as a whole, because a
// mistyped line would exclude a member. Streams cannot be read again.
func (g *guard) salvageLists(allowFile, revokedFile string) (l accessLists, _ error) {
	var allowErr, revokedErr error
	if allowFile != "" && !isStream(allowFile) {
		l.allowed, allowErr = readPeers(allowFile)
		// An empty list counts only if its last entry has been removed.
		if allowErr == nil && (len(l.allowed) > 0 || allowFile == g.lists.Load().allowFile) {
			l.allowFile = allowFile
		}
	}
	if revokedFile != "" && !isStream(revokedFile) {
		l.revoked, revokedErr = readRevoked(revokedFile)
		if len(l.revoked) > 0 {
			l.revokedFile = revokedFile
		}
	}
	return l, errors.Join(allowErr, revokedErr)
}

// narrowLists disconnects the peers that next does not admit, and admits no new ones.
func (g *guard) narrowLists(next accessLists) { g.setLists(g.lists.Load().narrowedBy(next)) }

// narrowListsDespiteError applies the revocations of an invalid configuration. Where that names no
// usable list, it takes them from the file in effect.
func (g *guard) narrowListsDespiteError(cfg config.Config) {
	now := g.lists.Load()
	// The reload already fails with an error.
	reread, _ := g.salvageLists(now.allowFile, now.revokedFile)
	named, _ := g.salvageLists(cfg.AllowFile, cfg.RevokedFile)
	g.narrowLists(reread.replacedBy(named))
}

// listsAfter returns the lists that are in effect after the reload of a valid configuration. One
// that the settings no longer name stays until the restart, and is still read from its file. The
// result is valid even if that fails.
func (g *guard) listsAfter(next accessLists) (accessLists, error) {
	now := *g.lists.Load()
	var allowFile, revokedFile string
	if next.allowFile == "" {
		allowFile = now.allowFile
	}
	if next.revokedFile == "" {
		revokedFile = now.revokedFile
	}
	retained, err := g.salvageLists(allowFile, revokedFile)
	if len(retained.allowed) == 0 { // Removing the setting and its entries is meant to lift the restriction.
		retained.allowFile = ""
	}
	if err != nil {
		retained = now.narrowedBy(retained)
	}
	return g.usable(now.replacedBy(retained).replacedBy(next)), err
}

// usable returns l without the revocations, if the node checks no certificates until the restart.
func (g *guard) usable(l accessLists) accessLists {
	if len(g.cfg.Operator) == 0 {
		l.revokedFile, l.revoked = "", nil
	}
	return l
}

// setLists puts next into effect, also for existing connections.
func (g *guard) setLists(next accessLists) {
	next = g.usable(next)
	former := g.lists.Swap(&next)
	if len(next.changedSince(*former)) == 0 {
		return
	}
	// Other peers of the host are not nodes. They include the temporary identities under which allowed
	// nodes download.
	nodes := map[tapestry.ID]bool{}
	maps.Copy(nodes, former.allowed)
	for _, c := range g.node.Status().Connections {
		nodes[c.ID] = true
	}
	g.node.SetAllow(next.filter())
	for _, p := range g.host.Network().Peers() {
		if id := tapestry.NodeIDFromPeer(p); nodes[id] && !next.allows(id) {
			_ = g.host.Network().ClosePeer(p) // The connection may be closed already.
		}
	}
}

// configWithLists returns the settings of the start, with the paths of the lists in effect.
func (g *guard) configWithLists() config.Config {
	cfg, l := *g.cfg, g.lists.Load()
	cfg.AllowFile, cfg.RevokedFile = l.allowFile, l.revokedFile
	return cfg
}
