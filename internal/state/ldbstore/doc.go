// Package ldbstore provides the daemon's datastore: a LevelDB database that stays readable while
// its disk is full or read-only, also across restarts, and reopens itself when writes succeed
// again. See docs/design/failures.md#failing-disks.
package ldbstore
