// Command sourcevet checks types and runs the analyzers of go vet. It reads dependencies from their
// source, whereas go vet compiles them first, which is slow for a system that is not in the cache.
package main

import (
	"golang.org/x/tools/go/analysis/multichecker"
	"golang.org/x/tools/go/analysis/suite/vet"
)

func main() { multichecker.Main(vet.Suite...) }
