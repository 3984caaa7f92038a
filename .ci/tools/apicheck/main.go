// Command apicheck validates the responses that internal/test/recordtest has recorded against an
// OpenAPI description. It also fails if an operation has no successful response.
//
//	apicheck DESCRIPTION DIRECTORY
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: apicheck DESCRIPTION DIRECTORY")
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(description, dir string) error {
	c, err := newChecker(description)
	if err != nil {
		return fmt.Errorf("%s: %w", description, err)
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var failures []error
	for _, f := range files {
		text, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err != nil {
			return err
		}
		var e exchange
		if err := json.Unmarshal(text, &e); err != nil {
			return fmt.Errorf("%s: %w", f.Name(), err)
		}
		if err := c.check(e); err != nil {
			failures = append(failures, fmt.Errorf("%s %.100s: status %d: %w", e.Method, e.URL, e.Status, err))
		}
	}
	fmt.Printf("checked %d responses of %d operations\n", len(files), len(c.exercised))
	return errors.Join(append(failures, c.checkCoverage())...)
}
