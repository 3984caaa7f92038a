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

func TestReadBytesLimit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, size := range []int{0, input.MaxKeyFile, input.MaxKeyFile + 1} {
		if err := os.WriteFile(path, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		data, err := input.ReadBytes(path, input.MaxKeyFile)
		if size <= input.MaxKeyFile && (err != nil || len(data) != size) {
			t.Errorf("%d bytes: read %d, %v", size, len(data), err)
		}
		if size > input.MaxKeyFile && (err == nil || !strings.Contains(err.Error(), path+": the file is larger than 64 KiB")) {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

type endlessLine struct{}

func (endlessLine) Read(p []byte) (int, error) { return copy(p, strings.Repeat("a", len(p))), nil }

func TestLinesRefusesEndlessLine(t *testing.T) {
	if got := formatList(endlessLine{}); !strings.Contains(got, "list:1: the line is longer than 16 MiB") {
		t.Error(got)
	}
}
