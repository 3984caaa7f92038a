package folder

import "io/fs"

// For the tests in package folder_test, which can import package download.
var (
	Describe    = describe
	Must        = must
	Crashes     = crashes
	DropRoot    = dropRoot
	SetUmask    = setUmask
	SetWritable = setWritable
	HardLinked  = hardLinked
)

// Step is a further point at which a test can crash.
func Step() { testHookStep() }

// Changed returns the change time that stamps use, or 0.
func Changed(info fs.FileInfo) int64 { return inodeOf(info).Changed }
