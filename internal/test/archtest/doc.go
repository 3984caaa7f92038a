// Package archtest checks the rules of this project that a program can check (CONTRIBUTING.md). It
// runs as a test. The rules say which package may import which, what the core must not use, how
// long a function may be, that every folder has a package documentation, and that every citation
// leads somewhere.
//
// A Rule examines a Tree and returns Findings. TestModule runs all rules over this module.
// TestRulesBite runs them over small modules in testdata that break them, to prove that the checks
// work.
//
// Two kinds of comment allow an exception, on their own line or the line below. Each must give a
// reason:
//
//	// unordered: why the order of this map cannot be seen
//	// bubble: why this sleep passes on virtual time
//
// It has no layer, because no package imports it.
package archtest
