// Package publish tests publishing and withdrawal in whole overlays: restarts, the journal, limits
// and floods.
package publish
