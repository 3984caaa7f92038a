package node

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every type of local message has exactly one case in dispatch.go.
func TestDispatchCoversLocalMessages(t *testing.T) {
	t.Parallel()
	read := func(name string) string {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	dispatch := read("dispatch.go")
	files, err := filepath.Glob("../../../protocol/env/local*.go")
	if err != nil {
		t.Fatal(err)
	}
	var declarations strings.Builder
	for _, name := range files {
		declarations.WriteString(read(name))
	}
	all := regexp.MustCompile(`(?m)^func \(\*(\w+)\) local\(\)`).FindAllStringSubmatch(declarations.String(), -1)
	for _, m := range all {
		if n := strings.Count(dispatch, "case *env."+m[1]+":"); n != 1 {
			t.Errorf("%s has %d cases", m[1], n)
		}
	}
	if len(all) < 40 {
		t.Errorf("only %d local messages were found", len(all))
	}
}
