//go:build !unix

package download

// lock always fails, so single files are not resumed in a later run.
func lock(string) (unlock func(), ok bool) { return nil, false }
