// Package soak tests that long-lived nodes do not accumulate memory or goroutines under churn and
// mixed load. It is a package of its own because it measures the heap of the whole process.
//
// It has only tests.
package soak
