package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm"
)

// writePackages writes the .deb and .rpm packages.
func writePackages(out string, p *binary, a *assets) error {
	contents, err := packageContents(p, a)
	if err != nil {
		return err
	}
	script := func(name string) string { return filepath.Join(a.source, "deploy", "release", "scripts", name) }
	for _, kind := range []string{"deb", "rpm"} {
		info := nfpm.WithDefaults(&nfpm.Info{
			Name: "tapestry", Arch: p.goarch, Platform: "linux", Version: p.version, MTime: p.date,
			Section: "net", Priority: "optional", Maintainer: "The tapestry authors <tapestry@localhost>",
			Description: "find the nearest copy of anything, without a server\n" +
				"A node of an overlay that knows who has what. It finds the nearest server of a file\n" +
				"or image, and takes messages to it.",
			Homepage: "https://github.com/tapestry-dolr/tapestry", License: "MIT OR Apache-2.0",
			DisableGlobbing: true,
			Overridables: nfpm.Overridables{
				Contents: contents,
				Scripts:  nfpm.Scripts{PostInstall: script("installed"), PreRemove: script("remove"), PostRemove: script("removed")},
				RPM:      nfpm.RPM{BuildHost: "localhost"},
			},
		})
		packager, err := nfpm.Get(kind)
		if err != nil {
			return err
		}
		if err := nfpm.PrepareForPackager(info, kind); err != nil {
			return err
		}
		if err := create(filepath.Join(out, packager.ConventionalFileName(info)), func(w io.Writer) error { return packager.Package(info, w) }); err != nil {
			return fmt.Errorf("%s: %w", kind, err)
		}
	}
	return nil
}

// packageContents lists the files of a package. It writes the generated ones next to the binary.
func packageContents(p *binary, a *assets) (files.Contents, error) {
	var all files.Contents
	add := func(from, to string, mode os.FileMode) {
		all = append(all, &files.Content{Source: from, Destination: to, FileInfo: &files.ContentFileInfo{Mode: mode, MTime: p.date, Owner: "root", Group: "root"}})
	}
	addGenerated := func(name, to string, data []byte) error {
		path := filepath.Join(filepath.Dir(p.path), name)
		add(path, to, 0o644)
		return os.WriteFile(path, data, 0o644)
	}
	add(p.path, "/usr/bin/tapestry", 0o755)
	for _, u := range []struct{ file, manager string }{{"tapestry.service", "system"}, {"tapestry-user.service", "user"}} {
		unit, err := os.ReadFile(filepath.Join(a.source, "deploy", u.file))
		if err != nil {
			return nil, err
		}
		unit = bytes.ReplaceAll(unit, []byte("/usr/local/bin"), []byte("/usr/bin"))
		if err := addGenerated(u.file, "/usr/lib/systemd/"+u.manager+"/tapestry.service", unit); err != nil {
			return nil, err
		}
	}
	pages, err := os.ReadDir(a.man)
	if err != nil {
		return nil, err
	}
	for _, page := range pages {
		text, err := os.ReadFile(filepath.Join(a.man, page.Name()))
		if err != nil {
			return nil, err
		}
		if err := addGenerated(page.Name()+".gz", "/usr/share/man/man1/"+page.Name()+".gz", compressed(text)); err != nil {
			return nil, err
		}
	}
	add(a.shells["bash"], "/usr/share/bash-completion/completions/tapestry", 0o644)
	add(a.shells["zsh"], "/usr/share/zsh/site-functions/_tapestry", 0o644)
	add(a.shells["fish"], "/usr/share/fish/vendor_completions.d/tapestry.fish", 0o644)
	for _, name := range []string{"LICENSE-MIT", "LICENSE-APACHE"} {
		add(filepath.Join(a.source, name), "/usr/share/doc/tapestry/"+name, 0o644)
	}
	licenses, err := a.licenses(p)
	if err != nil {
		return nil, err
	}
	return all, addGenerated("licenses.gz", "/usr/share/doc/tapestry/THIRD-PARTY-LICENSES.gz", compressed(licenses))
}

// compressed returns data in gzip format, without a file name or timestamp so that the result is
// reproducible.
func compressed(data []byte) []byte {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestCompression)
	w.Write(data)
	w.Close()
	return b.Bytes()
}
