// Package explore is a fuzzer for the simulator. It generates random scenarios from a seed and runs
// each with all oracles. It shrinks a failing scenario, and returns the command that reproduces the
// failure.
//
// The scenarios contain only faults that the overlay must survive. The oracles tolerate the effects
// of a fault for as long as its repair may take.
//
// Invariants: the same seed and number of runs give the same Result. A shrunk scenario keeps the
// seed and violates the same oracle.
package explore
