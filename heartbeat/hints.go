package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// hintPause is the least time between two probes of a node out of turn.
	hintPause = 10 * time.Second
	// recentlyHeard is how long ago a message must have come from a node so that a hint of its
	// death is worth a probe. Others take longer than that to find it dead.
	recentlyHeard = time.Second
)

// OnHints takes hints that some nodes are dead: a neighbor says so or, if they are Silent, has
// left them out where it would name them.
func (m *Monitor) OnHints(e env.Env, h *env.Hints) {
	if !h.Silent {
		m.onDeadHints(e, h.From, h.Refs)
		return
	}
	for _, r := range wire.Refs(h.Refs) {
		if l := m.links.ByRef(r); l != nil {
			m.probeNow(e, l)
		}
	}
}

// onDeadHints probes the neighbors that another node has found dead. None is given up on hearsay
// alone.
func (m *Monitor) onDeadHints(e env.Env, from idspace.ID, dead []byte) {
	m.reported.deaths = m.reported.deaths || len(dead) > 0
	for _, r := range wire.Refs(dead) {
		if l := m.links.ByRef(r); l != nil && l.ID != from {
			m.probeNow(e, l)
			m.confirm(l.ID, from)
		}
	}
}

// probeNow probes a neighbor out of turn, unless it was just heard or probed.
func (m *Monitor) probeNow(e env.Env, l *links.Link) {
	now := e.Now()
	if l.Mine == wire.Use_USE_NONE || now.Sub(l.Heard) < recentlyHeard {
		return
	}
	w := m.watch(l.ID)
	if w.seq != 0 || w.hinted != 0 && now.Sub(w.hinted) < hintPause {
		return
	}
	w.hinted, w.tries = now, 0
	m.sendBeacon(e, l.ID, w)
}

// sampleSize is how many neighbors are probed when deaths follow each other quickly in a calm
// overlay. Many nodes may have died together. If more than one in so many have, each death that is
// found leads to another, long before the period has adapted.
const sampleSize = 8

// probeSample probes some neighbors drawn at random.
func (m *Monitor) probeSample(e env.Env) {
	all := m.links.All()
	for range min(sampleSize, len(all)) {
		m.probeNow(e, all[e.Rand().IntN(len(all))])
	}
}
