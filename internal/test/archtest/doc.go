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
// The file removeall.txt lists the permitted calls of RemoveAll, and dials.txt the dials.
//
// The package has no layer, because no other package imports it.
package archtest
