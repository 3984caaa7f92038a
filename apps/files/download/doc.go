// Package download writes what a daemon downloads to disk: single files and folders. It keeps what
// has been verified of an interrupted download, so that a later run can resume.
//
// It connects the control protocol to the packages folder, delta and space, which do not know it.
package download
