// Package archtest enforces the project conventions in CONTRIBUTING.md that can be checked
// automatically. These include the import layers, the purity of the core, size limits, package
// documentation and valid citations.
//
// A Rule examines a Tree and returns Findings. TestModule runs all rules over this module.
// TestRulesReportViolations runs them over small modules in testdata that violate them, to prove
// that the checks work.
//
// Three marker comments allow an exception on the same line or the next. Each must give a reason:
//
//	// unordered: why the iteration order of this map is unobservable
//	// bubble: why this sleep runs in virtual time
//	// realtime: why this code has to wait in real time
//
// The file removeall.txt lists the permitted calls of RemoveAll, and dials.txt the dials. All other
// code asks the dial scheduler. A node uses its libp2p host through nodehost.Host, because a
// program may own it, and hosts.txt lists the exceptions.
//
// The package has no layer, because no other package imports it.
//
// It also checks these rules:
//   - A type has at most 120 methods, including those of the types that embed a pointer to it.
//   - An && inside an || has parentheses. Give a long condition a name.
//   - Every package has one package comment, and every exported name has a doc comment. Sections
//     and pages that comments cite exist.
//   - A test may sleep in real time only to poll, or to limit a wait for real I/O. Only long tests
//     that need a data set may skip, and those that need what Windows or Wine lacks, through
//     ostest.
package archtest
