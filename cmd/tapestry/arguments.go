package main

import (
	"strings"
	"unsafe"

	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// hideTokens returns a copy of the process's arguments, and overwrites the originals that hold a
// token. On Unix, os.Args refers to the memory that process lists show to all users.
func hideTokens(args []string) []string {
	copies := []string{}
	for _, arg := range args {
		copies = append(copies, strings.Clone(arg))
		if _, err := token.Parse(arg); err == nil || token.Redact(arg) != arg {
			copy(unsafe.Slice(unsafe.StringData(arg), len(arg)), strings.Repeat("x", len(arg)))
		}
	}
	return copies
}
