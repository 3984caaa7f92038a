package fanout

// A holding is what a node knows about the messages of one stream, with regard to another server.
type holding struct {
	kept    spans // this node has them, and the server may not
	lacking spans // the server has asked for them, or has not answered their sender
	own     bool  // this node is their sender

	// The rest is what another node knows about their sender.
	silent    bool
	helpBelow uint64
}

// plan decides who repairs what. It returns the messages that this node sends to the server, and
// those about which it asks.
//
// The sender repairs its messages. Those that are waiting at the server would be lost in its
// restart. The sender asks only about the newest, because the answer covers its predecessors.
// Another node stands in only for a sender that is silent, or has asked for help.
func (h holding) plan() (send, ask spans) {
	send, ask = h.kept.intersect(h.lacking), h.kept.minus(h.lacking)
	switch {
	case h.own:
		return send, ask.newest(1)
	case h.silent:
		return send, ask
	}
	return send, ask.intersect(between(0, h.helpBelow))
}
