package fanout

// These functions decide who repairs what. The sender repairs its own messages. Another server
// stands in only for a sender that is silent, or has asked for help.

// planResend returns those of its kept messages that a sender sends to the server with backlog b.
// The messages that are queued there would be lost in its restart. The sender repeats only the
// newest of them, because the answer covers its predecessors.
func planResend(kept spans, b *backlog) spans {
	unconfirmed := kept.intersect(b.lacked).minus(b.confirmed)
	return unconfirmed.minus(b.queued).plus(unconfirmed.intersect(b.queued).newest(1))
}

// planOffer returns those of its copies that a server lists in a digest. Their sender has asked
// for help with the messages below helpBelow.
func planOffer(kept spans, senderIsSilent bool, helpBelow uint64) spans {
	if !senderIsSilent {
		kept = kept.intersect(between(0, helpBelow))
	}
	return kept.covered(maxRuns)
}

// planRelay returns those of its copies that a server relays to another, which has requested the
// wanted ones.
func planRelay(kept, wanted spans) spans {
	return kept.intersect(wanted).newest(maxPushes)
}
