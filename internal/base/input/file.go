package input

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
)

// This file reads files that people have saved, in the encodings of package input.

// The size limits of files, in bytes. They stop a wrong path from exhausting memory.
const (
	MaxKeyFile = 64 << 10   // a key, secret, token or certificate of one node
	MaxFile    = 16 << 20   // other text
	MaxIndex   = 2047 << 20 // state that grows with the number of files
)

// ReadBytes reads a file, pipe or device of at most limit bytes. It does not read a larger file.
func ReadBytes(path string, limit int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var size int64
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		size = info.Size()
	}
	if size <= int64(limit) {
		data := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
		if _, err := data.ReadFrom(io.LimitReader(f, int64(limit)+1)); err != nil || data.Len() <= limit {
			return data.Bytes(), err
		}
	}
	text := fmt.Sprintf("%d KiB", limit>>10)
	if limit >= 1<<20 {
		text = fmt.Sprintf("%d MiB", limit>>20)
	}
	return nil, &fs.PathError{Op: "read", Path: path, Err: fmt.Errorf("the file is larger than %s: check that it is the right one", text)}
}

// ReadText is like ReadBytes, but decodes the file as NewReader does.
func ReadText(path string, limit int) ([]byte, error) {
	data, err := ReadBytes(path, limit)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(NewReader(bytes.NewReader(data)))
}

// ReadFile is ReadText with the limit MaxFile. A zero byte is an error.
func ReadFile(path string) ([]byte, error) {
	text, err := ReadText(path, MaxFile)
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
