// Package catalogs receives the catalogs of servers of release 0.3.0 (docs/protocol/catalogs.md).
// Beside a member that does not, such a server would convert its catalog to pointers, which take
// several times the memory. The core stores what arrives as runs.
package catalogs
