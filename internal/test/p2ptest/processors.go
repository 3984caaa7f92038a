package p2ptest

import (
	"os"
	"runtime"
	"runtime/debug"
)

// Hosts in a synctest bubble wake each other up all the time. On two processors that takes half as
// much computing again as on one, while go test has other packages to run there. They also leave
// much behind for the garbage collector, which may wait longer.
func init() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/2))
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}
