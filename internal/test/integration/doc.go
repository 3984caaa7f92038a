// Package integration tests lookups, messages and stored values in whole overlays, under churn and
// network faults. Its subpackages test membership and publishing. The overlays come from nodetest
// and tapestrytest.
package integration
