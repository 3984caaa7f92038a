//go:build !unix

package daemon

// accessToWrite is implemented only for Unix. Elsewhere, only a start detects a lack of access.
func accessToWrite(string) error { return nil }
