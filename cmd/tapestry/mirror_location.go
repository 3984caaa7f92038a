package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/containers"
	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// A runtimeLocation holds the flags that select a runtime's configuration. It is zero for the
// default one. "mirror install" saves it for the user's later commands.
type runtimeLocation struct {
	Root             string   `json:"root,omitempty"`
	HostsDirs        []string `json:"hosts_dirs,omitempty"`
	ContainerdConfig string   `json:"containerd_config,omitempty"`
}

// An installation is the content of a locationFile.
type installation struct {
	runtimeLocation
	Mirror string `json:"mirror"` // Docker, k3s and RKE2 reveal the mirror only by its address.
}

func locationOf(o containers.Options) runtimeLocation {
	l := runtimeLocation{HostsDirs: o.HostsDirs, ContainerdConfig: o.ContainerdConfig}
	if o.Root != "/" && o.Root != "" {
		l.Root, _ = filepath.Abs(o.Root) // It fails only if o.Root cannot be opened either.
	}
	return l
}

func (l runtimeLocation) isDefault() bool { return reflect.ValueOf(l).IsZero() }

// flags returns the flags that select l, each after a space.
func (l runtimeLocation) flags() (text string) {
	add := func(name, value string) {
		if value != "" {
			text += " --" + name + " '" + strings.ReplaceAll(value, "'", `'\''`) + "'"
		}
	}
	add("root", l.Root)
	for _, dir := range l.HostsDirs {
		add("hosts-dir", dir)
	}
	add("containerd-config", l.ContainerdConfig)
	return text
}

// locationFile returns the path of a runtime's saved location, or "" if the user has no home. It is
// outside the state directory, which may belong to another user.
func locationFile(p containers.Puller) string {
	home := config.DataHome(os.Environ(), config.HomeDir())
	if home == "" {
		return ""
	}
	return filepath.Join(home, "tapestry-mirror-"+p.Name+".json")
}

// saveLocation saves the location of an installation, unless it is the default one.
func saveLocation(p containers.Puller, o containers.Options) error {
	l, file := locationOf(o), locationFile(p)
	if l.isDefault() {
		return nil
	}
	if file == "" {
		return errors.New("HOME is not set")
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return atomicfile.Rewrite(file, func(f *os.File) error { return json.NewEncoder(f).Encode(installation{l, o.Mirror}) })
}

// savedLocation returns the default location if none is saved, or its file is unreadable.
func savedLocation(p containers.Puller) (l installation) {
	text, err := input.ReadBytes(locationFile(p), input.MaxFile)
	if err != nil || json.Unmarshal(text, &l) != nil {
		return installation{}
	}
	return l
}

// atSavedLocation returns o with the saved location, if o has none, and the mirror is installed
// only there.
func atSavedLocation(p containers.Puller, o containers.Options) containers.Options {
	l := savedLocation(p)
	if l.isDefault() || !locationOf(o).isDefault() {
		return o
	}
	saved := o
	saved.Root = l.Root
	saved.HostsDirs = l.HostsDirs
	saved.ContainerdConfig = l.ContainerdConfig
	inspect := func(o containers.Options) containers.Report {
		o.Mirror = l.Mirror
		r, _ := p.Inspect(o) // The caller meets the same errors.
		return r
	}
	here, there := inspect(o), inspect(saved)
	isOtherSystem := here.Present && l.Root != "" // for example, a disk image
	if len(here.Mirrors) > 0 || len(there.Mirrors) == 0 || isOtherSystem {
		return o
	}
	return saved
}

// forgetLocation deletes the saved location if it is that of o.
func forgetLocation(p containers.Puller, o containers.Options) {
	if reflect.DeepEqual(savedLocation(p).runtimeLocation, locationOf(o)) {
		_ = os.Remove(locationFile(p)) // A location without the mirror is ignored.
	}
}
