package sizetest

import (
	"os"
	"runtime/debug"
)

// At the usual sizes, a test keeps a few megabytes and allocates gigabytes, so garbage is collected
// less often.
func init() {
	if os.Getenv("GOGC") == "" && !Long() {
		debug.SetGCPercent(400)
	}
}
