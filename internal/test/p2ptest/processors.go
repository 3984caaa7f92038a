package p2ptest

import (
	"os"
	"runtime"
	"runtime/debug"
)

// Hosts in a synctest bubble wake each other constantly. Spread over two CPUs, that costs half as
// much CPU time again as on one, while go test has other packages to run on the second. The hosts
// also allocate heavily, so garbage is collected less often.
func init() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(1, runtime.GOMAXPROCS(0)/2))
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}
