package p2ptest

import (
	"os"
	"runtime"
	"runtime/debug"
)

// Tests run on at least two threads, because one hides most races. The hosts allocate heavily, so
// garbage is collected less often.
func init() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(max(2, runtime.GOMAXPROCS(0)))
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}
