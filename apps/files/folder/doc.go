// Package folder describes a directory tree as a manifest, and restores a tree from one.
//
// A [Scanner] lists a tree. [Manifest.Encode] and [Decode] convert it to and from its canonical
// encoding, which docs/protocol/folders.md specifies. [Prepare] compares a directory with a
// manifest and returns a [Target], to which the caller passes the files that are missing. A
// [Record] remembers what was restored, so that an update can tell it from what the user wrote.
//
// The package does not use the network, and treats every manifest as untrusted.
package folder
