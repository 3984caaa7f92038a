package topology

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
)

// readTable reads the table in the file at path. what describes the file in error messages.
func readTable(path, what string, columns ...string) (*Table, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	defer f.Close()
	plain, err := unzip(f)
	if err != nil {
		return nil, fmt.Errorf("%s:1: %v, want %s as CSV, plain or gzip", path, err, what)
	}
	return ParseTable(path, plain, columns...)
}

func unzip(f io.Reader) (io.Reader, error) {
	b := bufio.NewReader(f)
	magic, err := b.Peek(2)
	if err != nil && err != io.EOF {
		return nil, err
	}
	if !bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		return b, nil
	}
	return gzip.NewReader(b)
}
