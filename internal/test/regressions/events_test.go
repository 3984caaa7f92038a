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
		w.victim.server.slow.Store(true)
		time.Sleep(30 * time.Second) // bubble: called by run
		w.victim.server.slow.Store(false)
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
