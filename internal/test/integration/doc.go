// Package integration tests lookups, messages and stored values in whole overlays, under churn and
// network faults. Its subpackages test membership, publishing and calls. The overlays come from
// nodetest and tapestrytest.
package integration
