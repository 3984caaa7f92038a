package p2p

import (
	"errors"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/health"
)

// faultDuplicateKey is counted when another node with the same key has displaced a link of this
// node.
const faultDuplicateKey = "another node has this one's key"

var duplicateKey = health.Condition{
	Kind: "duplicate_key", Severity: health.Error,
	Text: "another node runs with this node's key, and the two keep displacing each other",
	Fix:  "stop one of them, delete the key in its state directory, and start it again",
}

// isSupplanted reports whether err means that the peer reset a stream because it received a newer
// stream from the same peer ID.
func isSupplanted(err error) bool {
	var reset *network.StreamError
	return errors.As(err, &reset) && reset.Remote && reset.ErrorCode == network.StreamSupplanted
}

// reportDuplicateKey is called when the peer has supplanted link k although this node opened no
// newer stream. That means that another node uses this node's key, for example on a cloned virtual
// machine, and the two keep displacing each other. Nothing else would alert the operator. Recently
// opened links are ignored, because an earlier stream of this node may have arrived late.
func (l *loop) reportDuplicateKey(k *link) {
	if k.opened == 0 || l.clock.now().Sub(k.opened) < stableAfter {
		return
	}
	l.reportFault(faultDuplicateKey, k.id)
	l.warnings.add(duplicateKey)
	l.duplicateKey.Do(func() {
		logger.Errorw(duplicateKey.Text+": "+duplicateKey.Fix, "condition", duplicateKey.Kind, "network", l.cfg.Network, "node", l.self, "reported_by", k.id)
	})
}
