// Package files has no code. The packages below it move files between hosts:
//   - share is the daemon's side: it publishes files and folders, and notices their changes.
//   - content serves one file by its hash.
//   - download is the command's side: it writes what the daemon has fetched.
//   - folder describes a tree as a manifest, and restores or updates a copy from one.
//   - delta reuses the parts of an older version.
//   - filestat and space recognize unchanged files, and check that a download fits.
//
// Of the other apps, they import only control. To see how a folder is updated, begin with
// folder/prepare.go, which plans the update, and folder/switch.go, which applies it.
package files
