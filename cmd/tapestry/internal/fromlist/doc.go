// Package fromlist implements the --from mode of "tapestry publish" and "tapestry unpublish". It
// reads a list of objects of any length, sends it to the daemon in chunks, retries chunks that time
// out, and accounts for every object as done or failed.
package fromlist
