package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// file is an entry of an archive.
type file struct {
	name string
	mode int64
	data []byte
}

// writeArchive packs a binary with the README and licenses: as zip for Windows, otherwise as
// tar.gz.
func writeArchive(out string, p *binary, a *assets) error {
	licenses, err := a.licenses(p)
	if err != nil {
		return err
	}
	files := []file{{"THIRD-PARTY-LICENSES", 0o644, licenses}}
	for _, name := range []string{"LICENSE-MIT", "LICENSE-APACHE", "README.md"} {
		data, err := os.ReadFile(filepath.Join(a.source, name))
		if err != nil {
			return err
		}
		files = append(files, file{name, 0o644, data})
	}
	data, err := os.ReadFile(p.path)
	if err != nil {
		return err
	}
	files = append(files, file{filepath.Base(p.path), 0o755, data})
	name := fmt.Sprintf("tapestry-%s-%s-%s", p.version, p.goos, p.goarch)
	if p.goos == "windows" {
		return create(filepath.Join(out, name+".zip"), func(w io.Writer) error { return writeZip(w, name, files, p.date) })
	}
	return create(filepath.Join(out, name+".tar.gz"), func(w io.Writer) error { return writeTar(w, name, files, p.date) })
}

func create(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

func writeZip(w io.Writer, dir string, files []file, date time.Time) error {
	z := zip.NewWriter(w)
	for _, f := range files {
		h := &zip.FileHeader{Name: dir + "/" + f.name, Method: zip.Deflate, Modified: date.UTC()}
		h.SetMode(os.FileMode(f.mode))
		part, err := z.CreateHeader(h)
		if err != nil {
			return err
		}
		if _, err := part.Write(f.data); err != nil {
			return err
		}
	}
	return z.Close()
}

func writeTar(w io.Writer, dir string, files []file, date time.Time) error {
	zipped := gzip.NewWriter(w)
	t := tar.NewWriter(zipped)
	for _, f := range files {
		h := &tar.Header{Name: dir + "/" + f.name, Mode: f.mode, Size: int64(len(f.data)), ModTime: date.UTC()}
		if err := t.WriteHeader(h); err != nil {
			return err
		}
		if _, err := t.Write(f.data); err != nil {
			return err
		}
	}
	if err := t.Close(); err != nil {
		return err
	}
	return zipped.Close()
}

// checksumFile is the name of the checksum file.
const checksumFile = "SHA256SUMS"

// writeChecksums writes the SHA-256 of each file in out, in the format of sha256sum.
func writeChecksums(out string) error {
	files, err := os.ReadDir(out)
	if err != nil {
		return err
	}
	var lines strings.Builder
	for _, f := range files {
		if f.Name() == checksumFile {
			continue
		}
		data, err := os.ReadFile(filepath.Join(out, f.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&lines, "%x  %s\n", sha256.Sum256(data), f.Name())
	}
	return os.WriteFile(filepath.Join(out, checksumFile), []byte(lines.String()), 0o644)
}
