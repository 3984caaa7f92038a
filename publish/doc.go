// Package publish announces the objects that this node serves, and withdraws them. It implements
// object publication from the Tapestry paper (JSAC §III-B), and the calls PublishObject and
// UnpublishObject (JSAC §III-A). JSAC is reference [1] in docs/measurements/papers.md.
//
// Begin with algorithm.go. It has the paper's algorithm for one object: route toward each salted
// root, store a pointer at each hop, acknowledge, refresh and unpublish. The rest of the paper is
// in other packages:
//   - the pointer store in publish/pointers, to which publish/placement writes;
//   - routing toward a root in package routing, and finding a pointer in package locate;
//   - RouteToObject in locate/messages;
//   - the join in heartbeat/membership.
//
// Below it, package pointers stores the pointers and expires them (pointers/expiry.go), and package
// placement moves and renews them. They import only routing, surrogate, neighbormap, leafset and
// protocol.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry], and call Node.PublishObject.
//
// # Additions to the paper
//
// A publication is a signed record about one object or a batch of objects. An object counts as
// published once Config.Acks of its roots have stored its pointer. A withdrawal takes the same
// paths and stores tombstones. After that, package placement repairs the paths, and this package
// only signs records again before they expire. The additions are:
//   - quorums, retries and the rollback of a failed publish (publication.go, single.go);
//   - batches: many objects under one signature (on_batch.go, batch.go);
//   - runs: large batches, which are tracked by key range (on_run.go, runs.go, removal.go);
//   - audits, which verify that pointers have really been stored (audit.go, samples.go);
//   - the withdrawal of all objects when this node leaves (on_withdraw.go).
//
// # Parts
//
// The Publisher connects parts that own the state. Its entry points are in algorithm.go and the
// files on_*.go. No part knows the Publisher, and each uses only parts that are listed before it:
//
//	timers        timers.go       sets the shared timers
//	departure     departure.go    tracks a graceful leave
//	signer        signer.go       numbers and signs records
//	samples       samples.go      audits random objects of batches and runs
//	audits        audit.go        audits single objects
//	holder        holder.go       answers requests as a hop or a root
//	requests      requests.go     sends requests, and matches their replies
//	waiters       waiters.go      holds the calls that wait for publications
//	runWaits      run_waits.go    waits for the holders of runs
//	publications  publication.go  counts replies, and decides the results
//	republisher   republish.go    renews records before they expire
//	removals      removal.go      withdraws objects of runs without tombstones
//	runs          runs.go         signs, renews and withdraws runs
//
// Invariants: a sequence number is never used twice; every call ends exactly once; every request in
// flight has a timer. The router may deliver a reply before Route returns, so loops that send
// requests check that their publication is still the current one.
//
// This package is the only writer of pointers.Served.
package publish
