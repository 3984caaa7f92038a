// Package calls tests the calls of package overlay in whole overlays: messages, streams, and the
// choice of their replicas.
package calls
