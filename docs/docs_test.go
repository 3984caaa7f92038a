package docs

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The demo publishes Files.
func TestREADMEHasTheDemosNumberOfFiles(t *testing.T) {
	count := 0
	err := fs.WalkDir(Files, ".", func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			count++
		}
		return err
	})
	if want := fmt.Sprintf(" %d of %[1]d files", count); err != nil || !strings.Contains(read(t, "../README.md"), want) {
		t.Errorf("README.md lacks %q (%v): update the output of the demo", want, err)
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	index := read(t, "README.md")
	pages, err := fs.Glob(Files, "*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		if page != "README.md" && !strings.Contains(index, "]("+page+")") {
			t.Errorf("docs/README.md does not link to %s", page)
		}
	}
}

var (
	heading     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	sectionLink = regexp.MustCompile(`\]\(([\w./-]+\.md)?#([^)\s]+)\)`)
	punctuation = regexp.MustCompile(`[^\pL\pN_ -]`)
)

func TestLinkedSectionsExist(t *testing.T) {
	for _, pattern := range []string{"../*.md", "*.md", "*/*.md"} {
		pages, err := filepath.Glob(pattern)
		if err != nil || len(pages) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, page := range pages {
			for _, link := range sectionLink.FindAllStringSubmatch(read(t, page), -1) {
				target := page
				if link[1] != "" {
					target = filepath.Join(filepath.Dir(page), link[1])
				}
				if !slices.Contains(anchors(read(t, target)), link[2]) {
					t.Errorf("%s links to %s#%s, which does not exist", page, link[1], link[2])
				}
			}
		}
	}
}

// anchors returns the URL fragments that GitHub derives from the headings of a page.
func anchors(page string) (all []string) {
	for _, h := range heading.FindAllStringSubmatch(page, -1) {
		all = append(all, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-"))
	}
	return all
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
