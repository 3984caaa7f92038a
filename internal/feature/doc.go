// Package feature has no code. Each package below it is one feature of a node, such as publisher,
// values, register, fanout (topics), endpoint (streams to services) or access (invitations and
// removals). Most have an application ID and a handler of their own.
//
// They import overlay and what lies below that, and never the root package. Begin with
// stack/stack.go, which assembles them. Their tests on whole nodes are in that package too, because
// go test would compile the root package again for each feature that has them.
package feature
