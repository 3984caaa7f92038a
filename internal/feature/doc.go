// Package feature has no code. Each package below it is one feature of a node, such as publisher,
// values, register, fanout (topics), endpoint (streams to services) or access (invitations and
// removals). Most have an application ID and a handler of their own.
//
// They import overlay and what lies below that, and never the root package. Begin with
// stack/stack.go, which assembles them.
package feature
