// Package delta avoids downloading the parts of a file that an older local version, its basis,
// already has. docs/protocol/delta.md specifies the protocol.
//
// A [Plan] finds the chunks that are unchanged, and patches those that are similar with blocks from
// a [Server]. The caller offers these chunks to a normal download, which verifies them by their
// hash states and gets all others. Whatever fails during planning therefore only leaves more to
// download.
package delta
