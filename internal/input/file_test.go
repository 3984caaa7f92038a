package input_test

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/input"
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

func TestCutComment(t *testing.T) {
	for text, want := range map[string]string{
		"abc # CI # old": "abc", "\"abc\"\t# CI": "abc", "0123456789abcdef #CI": "0123456789abcdef",
		"my #1 password": "my #1 password", "0123456789abcdef#1": "0123456789abcdef#1", "#1": "#1",
	} {
		if got, found := input.CutComment(text); got != want || found != (text != want) {
			t.Errorf("%q: %q, %t; want %q", text, got, found, want)
		}
	}
}
