// Package integration tests whole overlays: joins, publishing, messages and stored values, under
// restarts and network faults. The overlays come from nodetest and tapestrytest.
package integration
