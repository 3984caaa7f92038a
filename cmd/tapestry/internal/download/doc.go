// Package download writes what a daemon downloads to disk: single files and folders. It keeps what
// has been verified of an interrupted download, so that a later run can resume.
package download
