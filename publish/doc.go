// Package publish announces the objects that this node serves, and withdraws them (JSAC §III-B,
// Fig. 2). It also passes the pointers in other nodes' publish requests to package placement.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry], and call Node.PublishObject.
//
// A publication is a signed record about one object or a batch of objects. Each object has one root
// per salted key, and counts as published once Config.Acks of these roots have stored its pointer.
// A withdrawal takes the same paths and stores tombstones. After that, package placement maintains
// the pointers, and this package only re-signs records before they expire (republish.go).
//
// publication.go has the life cycle of a publication. requests.go and batch.go have the parts
// specific to single objects and to batches, and waiters.go tracks the calls that wait for a
// result. audit.go and samples.go verify that pointers have really been stored.
//
// Large batches are runs, which are tracked by key range (runs.go, runs_withdraw.go).
//
// Invariants: a sequence number is never used twice; every call ends exactly once; every request in
// flight has a timer. The router may deliver a reply before Route returns, so loops that send
// requests check that their publication is still the current one.
//
// This package is the only writer of pointers.Served.
package publish
