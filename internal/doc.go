// Package internal has no code. The packages below it run the algorithm, from the top down:
//   - state: a node's state directory.
//   - feature: one package for each feature of a node, such as values, registers and topics.
//   - overlay: blocking calls, with deadlines and errors.
//   - p2p and sim: the two runtimes, on libp2p and in virtual time.
//   - core: the assembly of a node's state machines.
//   - trace and base: traces for tests, and small libraries.
//
// Each imports only those after it in this list, package admission, and the directories of the
// algorithm. Only test, which supports the tests and checks these rules, imports the root package.
//
// Begin with core/node/node.go, and then read p2p/loop.go, which feeds it.
package internal
