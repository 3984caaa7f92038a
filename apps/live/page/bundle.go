// Command page builds static/page.js, the script of the live page, from the TypeScript files in
// this directory. Run "npm install --no-package-lock" and then "go run ." here.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/evanw/esbuild/pkg/api"
)

func main() {
	script, err := bundle()
	if err == nil {
		err = os.WriteFile("../static/page.js", script, 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "page:", err)
		os.Exit(1)
	}
}

// bundle returns the script, prefixed with the licenses of the bundled libraries.
func bundle() ([]byte, error) {
	terms, err := filepath.Glob("node_modules/d3-*/LICENSE")
	if err != nil || len(terms) == 0 {
		return nil, errors.Join(err, errors.New("the libraries are missing: run npm install --no-package-lock first"))
	}
	var head bytes.Buffer
	for _, path := range terms {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(&head, "/* %s\n\n%s */\n", filepath.Base(filepath.Dir(path)), text)
	}
	made := api.Build(api.BuildOptions{
		EntryPoints: []string{"main.ts"}, Bundle: true, Format: api.FormatIIFE, Target: api.ES2022, Charset: api.CharsetUTF8,
		MinifyWhitespace: true, MinifySyntax: true, Outfile: "page.js",
	})
	if len(made.Errors) > 0 {
		return nil, errors.New(api.FormatMessages(made.Errors, api.FormatMessagesOptions{})[0])
	}
	return append(head.Bytes(), made.OutputFiles[0].Contents...), nil
}
