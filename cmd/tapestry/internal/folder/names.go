package folder

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// testHookProbeName lets tests simulate a file system that ignores case.
var testHookProbeName = func(name string) string { return name }

var caseFolder = cases.Fold()

// fold returns a key that is equal for names that a file system may treat as one.
func fold(name string) string {
	return caseFolder.String(norm.NFD.String(strings.ToUpper(name)))
}

// checkNames returns an error if the file system cannot distinguish two names in a directory.
// The entries are in canonical order, and their paths begin with prefix.
func (t *Target) checkNames(ctx context.Context, prefix string, entries []*Entry) error {
	first := make(map[string]string)
	similar := make(map[string][]string)
	var keys []string
	for len(entries) > 0 {
		if err := ctx.Err(); err != nil {
			return err
		}
		name, _, isDir := strings.Cut(entries[0].Path[len(prefix):], "/")
		n := 1
		if isDir {
			dir := prefix + name
			for n < len(entries) && below(entries[n].Path, dir) {
				n++
			}
			if err := t.checkNames(ctx, dir+"/", entries[:n]); err != nil {
				return err
			}
		}
		entries = entries[n:]
		switch key := fold(name); {
		case first[key] == "":
			first[key] = name
		case similar[key] == nil:
			keys, similar[key] = append(keys, key), []string{first[key], name}
		default:
			similar[key] = append(similar[key], name)
		}
	}
	for _, key := range keys {
		if err := errors.Join(ctx.Err(), t.probe(prefix, similar[key])); err != nil {
			return err
		}
	}
	return nil
}

// probe creates the names in a temporary directory to find out whether they are distinct. Case
// sensitivity can be set per directory and is inherited, so it uses the deepest existing ancestor.
func (t *Target) probe(prefix string, names []string) error {
	const scratch = staging + "-probe"
	dir, _ := t.cursor.enter(strings.TrimSuffix(prefix, "/"), nil)
	if err := dir.RemoveAll(scratch); err != nil {
		return err
	}
	if err := dir.Mkdir(scratch, 0o700); err != nil {
		return err
	}
	defer dir.RemoveAll(scratch)
	for i, name := range names {
		p := path.Join(scratch, testHookProbeName(name))
		f, err := dir.OpenFile(p, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%q and %q differ only in case or Unicode normalization, "+
				"which this file system does not distinguish", prefix+names[i-1], prefix+name)
		}
		if err != nil {
			return err
		}
		f.Close()
	}
	return nil
}
