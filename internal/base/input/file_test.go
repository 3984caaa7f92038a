package input_test

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

func TestReadPEMKeepsEveryBlock(t *testing.T) {
	block := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("data")}))
	path := filepath.Join(t.TempDir(), "bundle")
	for _, form := range []string{"\uFEFF" + block, strings.ReplaceAll(block, "\n", "\r  "), strings.TrimSpace(block)} {
		if err := os.WriteFile(path, []byte(form+form), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := input.ReadPEM(path); err != nil || strings.Count(string(got), block) != 2 {
			t.Errorf("%q twice: %q, %v", form, got, err)
		}
	}
}
