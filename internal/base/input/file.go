package input

import (
	"bytes"
	"fmt"
	"io"
	"os"
)

// This file reads files that people have saved, in the encodings of package input.

// ReadFile reads a file through NewReader. A zero byte is an error.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(NewReader(f))
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, fmt.Errorf("%s: %w", path, ErrZeroByte)
	}
	return text, err
}

// ReadPEM reads a file for encoding/pem, which silently skips a block that is indented or quoted,
// or follows a byte-order mark.
func ReadPEM(path string) (pem []byte, err error) {
	text, err := ReadFile(path)
	for line := range bytes.Lines(text) {
		pem = append(pem, Clean(string(line))...)
		pem = append(pem, '\n')
	}
	// Files without a final newline may have been concatenated.
	return bytes.ReplaceAll(pem, []byte("----------BEGIN"), []byte("-----\n-----BEGIN")), err
}
