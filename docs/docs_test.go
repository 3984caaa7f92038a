package docs

import (
	"bytes"
	"io/fs"
	"os"
	"testing"
)

func TestREADMEIsShort(t *testing.T) {
	const maxWords = 1000
	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	if words := len(bytes.Fields(readme)); words > maxWords {
		t.Errorf("README.md has %d words, want at most %d: move details to the manual", words, maxWords)
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	index, err := Files.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	pages, err := fs.Glob(Files, "*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		if page != "README.md" && !bytes.Contains(index, []byte("]("+page+")")) {
			t.Errorf("docs/README.md does not link to %s", page)
		}
	}
}
