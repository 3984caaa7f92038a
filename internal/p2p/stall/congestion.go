package stall

import "time"

const (
	// maxQueueDelay is by how much an RTT may exceed the lowest without suggesting a queue.
	maxQueueDelay = 250 * time.Millisecond
	// minTroubled is the number of connections that must meet loss or queues in one sample. Fewer
	// may be the fault of their peers.
	minTroubled = 3
	// congestionTTL is how long such a sample counts.
	congestionTTL = 4 * time.Second
)

// A census counts the connections that were active between two samples, and those among them that
// have met loss or a queue.
type census struct{ active, troubled int }

func (c *census) add(before, now counters) {
	if now.acks == before.acks {
		return
	}
	c.active++
	if now.lost > before.lost || now.queued > maxQueueDelay {
		c.troubled++
	}
}

func (c census) congested() bool { return c.troubled >= minTroubled && 3*c.troubled >= c.active }

// Congested reports whether so many QUIC connections have recently met loss or queues that the
// host's own link is the likely cause. It does not block.
func (m *Monitor) Congested() bool {
	at := m.congestedAt.Load()
	return at != nil && time.Since(*at) < congestionTTL
}
