package tournament

// Flags lists the flags of "tapestry sim" that the models support. The command refuses any other,
// so that a model cannot seem to withstand a fault that it never faced. An entry with a value
// permits only that value.
var Flags = []string{
	"protocol", "nodes", "seed", "duration", "warmup", "warm=always", "fast", "scenario", "out", "progress",
	"rtt-matrix", "coords", "topology", "transport", "loss", "jitter", "noise", "bandwidth", "nontransitive",
	"stall", "session-median", "churn-trace", "churn-speedup", "kill", "leave", "join", "partition",
	"lookup-every", "locate-every", "publish-every", "objects", "replicas",
}

// OverlayFlags lists the flags that only tune or observe the real overlay, and change neither the
// faults nor the load. A comparison accepts them, and omits them from the runs of the models.
var OverlayFlags = []string{
	"check", "trace", "reconcile", "cpuprofile", "memprofile",
	"warm", "recovery", "without", "max-links", "max-pointers-per-server",
}
