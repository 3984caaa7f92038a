package main

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// binary is the tapestry command built for one platform.
type binary struct {
	path         string
	goos, goarch string
	version      string    // such as 1.2.3, without a v
	date         time.Time // of the commit
	modules      []string  // dependencies, as path@version
}

// compile builds the command into dir. The go command embeds the commit in the binary.
func compile(source, dir, platform string, tags ...string) (*binary, error) {
	p := new(binary)
	p.goos, p.goarch, _ = strings.Cut(platform, "/")
	name := "tapestry"
	if p.goos == "windows" {
		name += ".exe"
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	p.path = filepath.Join(dir, name)
	build := exec.Command("go", "build", "-trimpath", "-buildvcs=true", "-tags", strings.Join(tags, ","), "-ldflags", "-s -w", "-o", p.path, "./cmd/tapestry")
	build.Dir = source
	build.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+p.goos, "GOARCH="+p.goarch)
	if text, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", build, err, text)
	}
	return p, p.readBuildInfo()
}

// readBuildInfo sets the version, date and modules from the binary's embedded build information.
func (p *binary) readBuildInfo() error {
	info, err := buildinfo.ReadFile(p.path)
	if err != nil {
		return err
	}
	p.version = strings.TrimPrefix(info.Main.Version, "v")
	for _, s := range info.Settings {
		if s.Key == "vcs.time" {
			if p.date, err = time.Parse(time.RFC3339, s.Value); err != nil {
				return err
			}
		}
	}
	if p.date.IsZero() {
		return errors.New("binary has no VCS information: build it in a git checkout")
	}
	for _, m := range info.Deps {
		if m.Replace != nil {
			m = m.Replace
		}
		p.modules = append(p.modules, m.Path+"@"+m.Version)
	}
	return nil
}
