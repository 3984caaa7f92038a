// Package folder describes a directory tree as a manifest, and restores a tree from one.
//
// A [Scanner] lists a tree. [Manifest.Encode] and [Decode] convert it to and from its canonical
// encoding, which docs/protocol/folders.md specifies. [Prepare] compares a directory with a
// manifest and returns a [Target], to which the caller passes the files that are missing. A
// [Record] remembers what was restored, so that an update can tell it from what the user wrote.
//
// The package does not use the network, and treats every manifest as untrusted.
//
// Except on Windows, an update does not read files that seem unchanged, so only --checksum finds
// the damage of a failing disk.
//
// Users meet these special cases:
//   - Blocks of zeros are transferred, but written as holes. The check of free space omits sparse
//     files, so the disk can still fill up.
//   - On a file system without symbolic links, an update reports the links as failed, and
//     continues. On one that ignores case, patterns ignore it too.
//   - A killed update can leave read-only directories writable until get runs again.
//   - A target directory keeps its own mode if it has other content or another owner. If the folder
//     is private, its new entries are made private instead.
//   - Without --update, get takes a download for another folder, and starts a new record, unless it
//     contains more than half of the recorded files.
//   - --delete does not protect the home of a system account, which has a user ID below UID_MIN and
//     no login shell. One of these signs suffices if the home has no .ssh. Homes in /home and
//     /Users are always protected.
//
// A pattern that fits both a path from the top of the folder and a path of the host matches both.
// An --exclude that matches nothing causes only a warning. During an update, a path that exists in
// both versions can always be opened.
//
// --delete refuses the root directory, and deletes symbolic links but never their targets.
package folder
