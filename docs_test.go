package tapestry_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestDocsNameATestForEachGuarantee(t *testing.T) {
	t.Parallel()
	var sources []byte
	for _, file := range append(must(filepath.Glob("*_test.go")), must(filepath.Glob("internal/test/integration/*/*_test.go"))...) {
		sources = append(sources, must(os.ReadFile(file))...)
	}
	for _, row := range libraryTable(t, "| call | guarantee |")[1:] {
		tests := backticked.FindAllStringSubmatch(row[len(row)-1], -1)
		if len(tests) == 0 {
			t.Errorf("no test is named for %s", row[0])
		}
		for _, name := range tests {
			if !bytes.Contains(sources, []byte("\nfunc "+name[1]+"(")) {
				t.Errorf("%s does not exist", name[0])
			}
		}
	}
}
