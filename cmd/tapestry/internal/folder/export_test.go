//go:build unix

package folder

// For the tests in package folder_test, which can import package download.
var (
	Describe = describe
	Must     = must
	Crashes  = crashes
)

// Step is a further point at which a test can crash.
func Step() { testHookStep() }
