// Package textfile reads files that people have saved, in the encodings of package input.
package textfile

import (
	"bytes"
	"fmt"
	"io"
	"os"

	"github.com/tapestry-dolr/tapestry/internal/input"
)

// Read reads a file through input.NewReader. A zero byte is an error.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(input.NewReader(f))
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, fmt.Errorf("%s: %w", path, input.ErrZeroByte)
	}
	return text, err
}

// ReadPEM reads a file for encoding/pem, which silently skips a block that is indented or quoted,
// or follows a byte-order mark.
func ReadPEM(path string) (pem []byte, err error) {
	text, err := Read(path)
	for line := range bytes.Lines(text) {
		pem = append(pem, input.Clean(string(line))...)
		pem = append(pem, '\n')
	}
	// Files without a final newline may have been concatenated.
	return bytes.ReplaceAll(pem, []byte("----------BEGIN"), []byte("-----\n-----BEGIN")), err
}
