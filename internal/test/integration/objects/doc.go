// Package objects tests how whole overlays publish and withdraw objects, and keep them across
// restarts and disk faults.
package objects
