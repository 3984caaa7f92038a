// Package addrs parses network addresses as people write them, and ranks a host's own addresses by
// how likely other hosts are to reach them.
package addrs
