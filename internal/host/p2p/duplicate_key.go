package p2p

import (
	"errors"

	"github.com/libp2p/go-libp2p/core/network"
)

// faultDuplicateKey is counted when a link was lost to another node with the same key.
const faultDuplicateKey = "another node has this one's key"

// isSupplanted reports whether a peer has ended a stream because it got a newer one with this
// node's key.
func isSupplanted(err error) bool {
	var reset *network.StreamError
	return errors.As(err, &reset) && reset.Remote && reset.ErrorCode == network.StreamSupplanted
}

// reportDuplicateKey is called when a peer has replaced link k, although this node has opened no
// other. So another node runs with this node's key, for example on a copy of its machine, and
// each takes the other's place. Nothing else would tell the operator. A link that is still new
// proves nothing: the stream before it may have arrived later.
func (l *loop) reportDuplicateKey(k *link) {
	if k.opened == 0 || l.clock.now().Sub(k.opened) < stableAfter {
		return
	}
	l.reportFault(faultDuplicateKey, k.id)
	l.duplicateKey.Do(func() {
		logger.Errorw("another node runs with this node's key, and each takes the other's place: stop one of them, delete the key in its "+
			"state directory, and start it again", "network", l.cfg.Network, "node", l.self, "told_by", k.id)
	})
}
