// Package ldbstore provides the daemon's datastore: a LevelDB database that stays readable while
// its disk is full or read-only, also across restarts, and reopens itself when writes succeed
// again. See docs/adr/0074-degraded-start.md.
package ldbstore
