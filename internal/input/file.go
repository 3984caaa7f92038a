package input

import (
	"bytes"
	"io"
	"os"
)

// ReadFile reads a text file through NewReader.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(NewReader(f))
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
