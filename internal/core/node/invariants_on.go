//go:build invariants

package node

// invariants enables the checking of table invariants after each step.
const invariants = true
