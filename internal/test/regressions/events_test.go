//go:build long

package regressions

import "time"

// events are what may happen during a workload.
var events = map[string]func(*world){
	"none":            func(*world) {},
	"crash":           func(w *world) { w.kill(w.victim) },
	"bystander-crash": func(w *world) { w.kill(w.bystander) },
	"new-server":      func(w *world) { w.add("near", newServer(w.workload, coldCache)) },
	"slow-disks":      func(w *world) { w.syncDelay.Store(int64(50 * ms)) },
	"restart": func(w *world) {
		w.kill(w.victim)
		time.Sleep(5 * time.Second) // bubble: called by run
		w.start(w.victim.zone, w.overlay.Restart(w.victim.node), w.victim.server)
	},
	"outage": func(w *world) {
		w.overlay.Partition(w.victim.node)
		time.Sleep(35 * time.Second) // bubble: called by run
		w.overlay.Heal()
	},
	"slow-server": func(w *world) {
		w.victim.server.setExtraWork(time.Second)
		time.Sleep(30 * time.Second) // bubble: called by run
		w.victim.server.setExtraWork(0)
	},
	"server-stays-slow": func(w *world) { w.victim.server.setExtraWork(400 * ms) },
	// One subscriber leaves, and later a running node subscribes.
	"late-subscriber": func(w *world) {
		w.victim.node.Shutdown(w.t.Context())
		time.Sleep(20 * time.Second) // bubble: called by run
		s := newServer(w.workload, warmCache)
		must(s.handle(w.bystander.node))
		w.start(w.bystander.zone, w.bystander.node, s)
		must(w.bystander.node.PublishObject(w.t.Context(), guid(0), app))
	},
	// By then, the first messages that were kept for the victim have expired.
	"replacement": func(w *world) {
		w.kill(w.victim)
		time.Sleep(80 * time.Second) // bubble: called by run
		w.add("near", newServer(w.workload, warmCache))
	},
	// The subscriber that sets the sender's pace is cut off, and then lacks hundreds of messages.
	"backlog": func(w *world) {
		w.victim.server.setExtraWork(200 * ms)
		w.overlay.Partition(w.victim.node)
		time.Sleep(50 * time.Second) // bubble: called by run
		w.overlay.Heal()
		time.Sleep(10 * time.Second) // bubble: called by run
		before := w.backlog(w.victim.server)
		time.Sleep(40 * time.Second) // bubble: called by run
		w.backlogGrowth = max(w.backlog(w.victim.server)-before, 0)
		w.victim.server.setExtraWork(0) // The rest is handled before the workload ends.
	},
	"shutdown": func(w *world) {
		// The callers' figures show whether these steps have worked.
		if w.victim.router != nil {
			w.victim.router.Close()
		}
		if w.victim.web != nil {
			w.victim.web.Shutdown(w.t.Context())
		}
		w.victim.node.Shutdown(w.t.Context())
	},
}
