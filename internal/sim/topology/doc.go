// Package topology provides the delays between the places of a simulated network, and the times
// when nodes are up. It reads measured round trips, coordinates and churn traces, and generates
// transit-stub networks.
//
// A host is a point with delays to other hosts. Place puts nodes on hosts; several nodes may share
// one. All of this is fixed once it is built: the same file or seed gives the same delays, and a
// query allocates no memory and draws no random numbers.
//
// If a file cannot be used, the error is one line of the form
//
//	file:line: actual value, expected value
//
// Files may be plain or gzip. The format is detected from the first bytes.
package topology
