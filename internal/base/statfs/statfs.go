// Package statfs measures the space of a file system.
package statfs

// Max is the largest number of bytes that Space reports.
const Max = 1 << 62

// Space returns the available and the total bytes of the file system of dir, if it reports them.
func Space(dir string) (free, size int64, ok bool) { return space(dir) }
