// Package delta avoids downloading the parts of a file that an older local version, its basis,
// already has. docs/protocol/delta.md specifies the protocol.
//
// A [Client] runs in the command. It first plans: it finds the chunks that are unchanged, and
// patches those that are similar with blocks from a [Server]. It then starts a normal download, in
// which the daemon verifies these chunks by their hash states and gets all others. Whatever fails
// during planning therefore only leaves more to download.
package delta
