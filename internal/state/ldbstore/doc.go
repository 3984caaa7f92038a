// Package ldbstore provides the daemon's datastore: a LevelDB database that recovers from write
// errors, such as a temporarily full disk, by reopening itself.
package ldbstore
