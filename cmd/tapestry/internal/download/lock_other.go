//go:build !unix

package download

import "os"

// lock always fails, so single files are not resumed in a later run.
func lock(string, os.FileMode) (unlock func(), ok bool) { return nil, false }

// lockDir does nothing. A file that another process has open cannot be renamed.
func lockDir(string) (unlock func(), ok bool) { return func() {}, true }
