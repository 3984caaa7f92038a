// Package blobs stores files in a directory, each named by its SHA-256. It is the disk cache of
// package mirror.
//
// A blob can be read while it is being downloaded: readers wait for the missing bytes. They get the
// last byte only after the digest has been verified, so nobody gets a complete file that is wrong.
//
// A blob consists of parts (chunks) of 1 MiB. The State of SHA-256 after each part lets it be
// checked before the rest has arrived, without hashing anything twice.
//
// When the directory would exceed its limit, the least recently used blobs that are not pinned are
// evicted. A download that a restart has interrupted resumes where it stopped.
package blobs
