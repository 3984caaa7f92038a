// Package faults tests whole overlays under network faults: churn, crashes, packet loss and partial
// connectivity.
package faults
