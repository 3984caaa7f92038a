// Package pullers has programs that pull container images ask a mirror first. It changes their
// settings, and changes them back so that nothing is left.
package pullers

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/disk"
	"github.com/tidwall/gjson"
	"github.com/tidwall/sjson"
)

// Puller is a program that pulls images.
type Puller struct {
	Name string
	// Next says what the user has to do after a change; empty: nothing.
	Next string

	change func(where, mirror string, registries []string) (path string, err error)
	back   func(where, mirror string) (path string, err error)
}

// All lists the programs.
var All = []Puller{
	{Name: "containerd", change: changeContainerd, back: backContainerd},
	{Name: "podman", change: changePodman, back: backPodman},
	{Name: "docker", Next: "systemctl reload docker", change: changeDocker, back: backDocker},
}

// Find returns the program of a name.
func Find(name string) (Puller, error) {
	i := slices.IndexFunc(All, func(p Puller) bool { return p.Name == name })
	if i < 0 {
		return Puller{}, fmt.Errorf("%q: want containerd, podman or docker", name)
	}
	return All[i], nil
}

// Install has the program ask the mirror at a host and port, for the images of these registries. It
// returns the file that it has changed. where is the root of the file system, usually "/".
func (p Puller) Install(where, mirror string, registries []string) (path string, err error) {
	return p.change(where, mirror, registries)
}

// Uninstall takes that back. The path is empty if there was nothing to do.
func (p Puller) Uninstall(where, mirror string) (path string, err error) {
	return p.back(where, mirror)
}

// mark is the first line of the files that this package writes.
const mark = "# Written by tapestry mirror install. tapestry mirror uninstall removes it.\n"

// write writes a file of this package's own. It leaves alone what somebody else has written.
func write(path, text string) error {
	before, err := os.ReadFile(path)
	switch {
	case err == nil && !bytes.HasPrefix(before, []byte(mark)):
		return fmt.Errorf("%s is there already, and somebody else has written it: add these lines to it yourself:\n%s", path, text)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return replace(path, []byte(mark+text))
}

// replace writes a file so that either the old text or all of the new one is there, whatever
// happens. The file keeps its permissions, and its place if its name is a link.
func replace(path string, text []byte) error {
	mode := fs.FileMode(0o644)
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode().Perm()
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".tapestry-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // it has another name then, if all went well
	_, err = f.Write(text)
	if err = errors.Join(err, f.Chmod(mode)); err != nil {
		return errors.Join(err, f.Close())
	}
	return disk.Place(f, path)
}

// remove removes a file of this package's own, and the folders that are empty then.
func remove(where, name string) (string, error) {
	path := filepath.Join(where, name)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !bytes.HasPrefix(text, []byte(mark)) {
		return "", nil
	}
	if err == nil {
		err = os.Remove(path)
	}
	if err == nil {
		removeEmpty(where, filepath.Dir(path))
	}
	return path, err
}

// removeEmpty removes a folder and those around it below where, as long as they are empty.
func removeEmpty(where, dir string) {
	for dir != filepath.Clean(where) && os.Remove(dir) == nil {
		dir = filepath.Dir(dir)
	}
}

const (
	containerdHosts    = "etc/containerd/certs.d/_default/hosts.toml"
	containerdSettings = "etc/containerd/config.toml"
)

// changeContainerd has containerd ask the mirror for all registries. It reads the file at each
// pull.
func changeContainerd(where, mirror string, _ []string) (string, error) {
	settings, err := os.ReadFile(filepath.Join(where, containerdSettings))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	path := filepath.Join(where, containerdHosts)
	if err := write(path, fmt.Sprintf("[host.%q]\n  capabilities = [\"pull\", \"resolve\"]\n", "http://"+mirror)); err != nil {
		return "", err
	}
	if !strings.Contains(string(settings), "/etc/containerd/certs.d") {
		return path, fmt.Errorf(`%s does not name /etc/containerd/certs.d, so containerd does not read %s: add these lines, and restart containerd:
[plugins."io.containerd.grpc.v1.cri".registry]
  config_path = "/etc/containerd/certs.d"`, filepath.Join(where, containerdSettings), path)
	}
	return path, nil
}

func backContainerd(where, _ string) (string, error) {
	return remove(where, containerdHosts)
}

const (
	dockerSettings = "etc/docker/daemon.json"
	dockerMirrors  = "registry-mirrors"
)

// changeDocker adds the mirror to Docker's settings, and leaves all else there as it is. Docker
// asks mirrors for images of Docker Hub only.
func changeDocker(where, mirror string, _ []string) (string, error) {
	path := filepath.Join(where, dockerSettings)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		text, err = []byte("{}"), os.MkdirAll(filepath.Dir(path), 0o755)
	}
	if err != nil {
		return "", err
	}
	if len(bytes.TrimSpace(text)) == 0 { // Docker takes that for no settings
		text = []byte("{}")
	}
	if !gjson.ValidBytes(text) {
		return "", fmt.Errorf("%s is no JSON: repair it first", path)
	}
	if dockerHas(text, mirror) >= 0 {
		return path, nil
	}
	before := bytes.Clone(text)
	if text, err = sjson.SetBytes(text, dockerMirrors+".-1", "http://"+mirror); err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return path, replace(path, endAs(text, before))
}

func isLink(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// endAs returns a JSON document with the line ends after it that another one has. sjson sometimes
// leaves them out.
func endAs(text, other []byte) []byte {
	const ends = " \r\n"
	return append(bytes.TrimRight(text, ends), other[len(bytes.TrimRight(other, ends)):]...)
}

// dockerHas returns where the mirror is in the list, -1 if it is not there.
func dockerHas(text []byte, mirror string) int {
	return slices.IndexFunc(gjson.GetBytes(text, dockerMirrors).Array(), func(r gjson.Result) bool { return r.String() == "http://"+mirror })
}

func backDocker(where, mirror string) (string, error) {
	path := filepath.Join(where, dockerSettings)
	text, err := os.ReadFile(path)
	at, before := dockerHas(text, mirror), bytes.Clone(text)
	if errors.Is(err, fs.ErrNotExist) || err == nil && at < 0 {
		return "", nil
	}
	if err == nil {
		text, err = sjson.DeleteBytes(text, fmt.Sprintf("%s.%d", dockerMirrors, at))
	}
	if err == nil && len(gjson.GetBytes(text, dockerMirrors).Array()) == 0 {
		text, err = sjson.DeleteBytes(text, dockerMirrors)
	}
	switch {
	case err != nil:
		return "", fmt.Errorf("%s: %w", path, err)
	case len(gjson.ParseBytes(text).Map()) == 0 && !isLink(path):
		if err := os.Remove(path); err != nil {
			return path, err
		}
		removeEmpty(where, filepath.Dir(path))
		return path, nil
	}
	return path, replace(path, endAs(text, before))
}
