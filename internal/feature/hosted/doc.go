// Package hosted has the parts that guests and stores share. Both are providers that are no overlay
// nodes. A node publishes their objects under its own ID, checks that they are alive, and tells a
// requester which of them have an object.
//
//   - set.go: a provider's objects.
//   - publish.go: publishing and withdrawing them.
//   - check.go: when a provider counts as down.
//   - query.go: a requester's query.
//
// Package providers has the lookup that resolves a node to them.
package hosted
