package docs

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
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

// The first page of the specification lists its other pages.
func TestIndexListsEveryPage(t *testing.T) {
	err := fs.WalkDir(Files, ".", func(page string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || page == "README.md" {
			return err
		}
		index, target := "README.md", page
		if name, ok := strings.CutPrefix(page, "protocol/"); ok && name != "README.md" {
			index, target = "protocol/README.md", name
		}
		if !strings.Contains(read(t, index), "]("+target+")") {
			t.Errorf("docs/%s does not link to %s", index, target)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

var (
	codeBlock   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	heading     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN_ -]`)
	// A link is relative to its page, and a citation to the root of the repository.
	link     = regexp.MustCompile(`\]\(([\w./-]*)(?:#([^)\s]+))?\)`)
	citation = regexp.MustCompile(`\b((?:docs|bench)/[\w/-]+\.md|(?:CHANGELOG|CONTRIBUTING|SECURITY)\.md)(?:#([\w-]+))?`)
)

// Pages are cited in comments, messages and scripts too, so this test reads every file.
func TestLinksAndCitationsResolve(t *testing.T) {
	for _, file := range repositoryFiles(t) {
		text := read(t, file)
		if !utf8.ValidString(text) { // a picture, or a binary of any age
			continue
		}
		if filepath.Ext(file) == ".md" {
			for _, m := range link.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
				target := filepath.Join(filepath.Dir(file), cmp.Or(m[1], filepath.Base(file)))
				checkTarget(t, file, target, m[2])
			}
			continue
		}
		for line := range strings.Lines(text) {
			if !strings.Contains(line, ".md") { // much faster than the regular expression
				continue
			}
			for _, m := range citation.FindAllStringSubmatch(line, -1) {
				checkTarget(t, file, filepath.Join("..", m[1]), m[2])
			}
		}
	}
}

// skipped matches the directories of Git, of build products, and of archtest's bad examples.
var skipped = regexp.MustCompile(`^\.\./(\.git|bin|dist|out)$|/node_modules$|/archtest/testdata$`)

func repositoryFiles(t *testing.T) (files []string) {
	t.Helper()
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && skipped.MatchString(filepath.ToSlash(path)):
			return fs.SkipDir
		case d.Type().IsRegular():
			files = append(files, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// checkTarget checks that target exists, and has the section if that is not empty.
func checkTarget(t *testing.T, file, target, section string) {
	t.Helper()
	if _, err := os.Stat(target); err != nil {
		t.Errorf("%s refers to %s, which does not exist", file, target)
	} else if section != "" && !slices.Contains(anchors(read(t, target)), section) {
		t.Errorf("%s refers to %s, which has no section #%s", file, target, section)
	}
}

// anchors returns the URL fragments that GitHub derives from the headings of a page.
func anchors(page string) (all []string) {
	for _, h := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(page, ""), -1) {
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
