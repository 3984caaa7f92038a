package containers

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"
	"github.com/tidwall/sjson"
)

const (
	dockerDir     = "/etc/docker"
	dockerMirrors = "registry-mirrors"
)

// dockerFlagFiles matches the files in which distributions set the flags of dockerd.
var dockerFlagFiles = []string{
	"/lib/systemd/system/docker.service", "/usr/lib/systemd/system/docker.service", "/etc/systemd/system/docker.service",
	"/etc/systemd/system/docker.service.d/*.conf", "/etc/default/docker", "/etc/sysconfig/docker",
}

// docker edits registry-mirrors in daemon.json.
type docker struct {
	*tree
	Options
	file     string
	flagFile string // a file that gives dockerd the flag --registry-mirror
}

func openDocker(t *tree, o Options) (runtime, error) {
	d := &docker{tree: t, Options: o, file: dockerDir + "/daemon.json"}
	for _, pattern := range dockerFlagFiles {
		for _, name := range t.glob(pattern) {
			text, _ := t.read(name) // a masked unit is a link to /dev/null
			for line := range strings.Lines(string(text)) {
				args := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\r\n\"'=", r) })
				if len(args) == 0 || strings.ContainsAny(args[0][:1], "#;") {
					continue
				}
				if slices.Contains(args, "--registry-mirror") {
					d.flagFile = name
				}
				if file := flagValue(args, "--config-file"); path.IsAbs(file) {
					d.file = file
				}
			}
		}
	}
	return d, nil
}

func (d *docker) backupDirs() []string { return []string{dockerDir} }
func (d *docker) files() []string      { return []string{d.file} }

// daemonJSON is Docker's configuration file, split so that edits keep its layout.
type daemonJSON struct {
	before, object, after string
	mirrors               []string
}

func parseDaemonJSON(text []byte) (f daemonJSON, err error) {
	f.object = strings.TrimSpace(strings.TrimPrefix(string(text), byteOrderMark))
	if f.object == "" { // Docker accepts an empty file
		return daemonJSON{object: "{}", after: "\n"}, nil
	}
	f.before, f.after, _ = strings.Cut(string(text), f.object)
	var settings struct {
		Mirrors []string `json:"registry-mirrors"`
	}
	if err := json.Unmarshal([]byte(f.object), &settings); err != nil || f.object == "null" {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			return f, fmt.Errorf("line %d: invalid JSON: %w", 1+strings.Count(f.before+f.object[:syntax.Offset], "\n"), err)
		}
		return f, errors.New("want a JSON object in which " + dockerMirrors + " is an array of strings")
	}
	f.mirrors = settings.Mirrors
	keys := 0
	for key := range gjson.Parse(f.object).ForEach {
		if key.Str == dockerMirrors {
			keys++
		}
	}
	if keys > 1 {
		return f, errors.New(dockerMirrors + " is set more than once")
	}
	return f, nil
}

func (f daemonJSON) text() []byte { return []byte(f.before + f.object + f.after) }

// strip also removes the mirror if there is no backup, because released versions kept none.
func (d *docker) strip(_ string, text []byte, mirror string) ([]byte, error) {
	address := cmp.Or(mirror, d.Mirror)
	if !bytes.Contains(text, []byte(address)) {
		return text, nil
	}
	f, err := parseDaemonJSON(text)
	if err != nil {
		return nil, err
	}
	if err := f.remove(address); err != nil {
		return nil, err
	}
	if f.object == "{}" && d.resolve(d.file) == d.file {
		return nil, nil
	}
	return f.text(), nil
}

func (f *daemonJSON) remove(mirror string) (err error) {
	for i, endpoint := range slices.Backward(f.mirrors) {
		if !isMirror(endpoint, mirror) {
			continue
		}
		f.mirrors = slices.Delete(f.mirrors, i, i+1)
		item := func(i int) string { return dockerMirrors + "." + strconv.Itoa(i) }
		if this, next := gjson.Get(f.object, item(i)), gjson.Get(f.object, item(i+1)); next.Exists() {
			f.object = f.object[:this.Index] + f.object[next.Index:] // sjson would leave an empty line
		} else if len(f.mirrors) > 0 {
			f.object, err = sjson.Delete(f.object, item(i))
		} else {
			f.object, err = sjson.Delete(f.object, dockerMirrors)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *docker) install() (string, error) {
	if d.flagFile != "" {
		return "", fmt.Errorf("%s gives dockerd the flag --registry-mirror, and dockerd does not start if %s sets mirrors too: move the mirrors to %s in that file, and install again",
			d.display(d.flagFile), d.file, dockerMirrors)
	}
	f, err := d.load(d.file, parseDaemonJSON)
	if err == nil {
		err = f.remove(d.Mirror)
	}
	if err != nil {
		return "", err
	}
	if obstacle := d.upstreamObstacle(d.display(d.file), "docker.io", f.mirrors); obstacle != "" {
		return "", errors.New(obstacle)
	}
	if len(f.mirrors) == 0 {
		f.object, err = sjson.Set(f.object, dockerMirrors, []string{d.mirrorURL()})
	} else {
		list := gjson.Get(f.object, dockerMirrors).Raw
		rest := strings.TrimLeft(list[min(1, len(list)):], " \t\r\n")
		open := strings.TrimSuffix(list, rest) // the bracket and the indentation
		f.object, err = sjson.SetRaw(f.object, dockerMirrors, open+strconv.Quote(d.mirrorURL())+","+strings.TrimPrefix(open, "[")+rest)
	}
	if err != nil || !json.Valid([]byte(f.object)) {
		return "", fmt.Errorf("cannot edit %s: add %q to %s by hand", d.display(d.file), d.mirrorURL(), dockerMirrors)
	}
	d.write(d.file, f.text())
	return d.file, nil
}

func (d *docker) inspect(r *Report) error {
	r.Present = d.exists(d.file) || d.exists("/usr/bin/dockerd") || d.exists("/usr/sbin/dockerd")
	f, err := d.load(d.file, parseDaemonJSON)
	if err != nil {
		return err
	}
	switch i := slices.IndexFunc(f.mirrors, func(e string) bool { return isMirror(e, d.Mirror) }); {
	case i < 0:
		return nil
	case d.flagFile != "":
		r.Problem = &Problem{Text: fmt.Sprintf("dockerd cannot start: both %s and %s set registry mirrors", d.flagFile, d.file)}
	case i > 0:
		r.bypass("docker.io", "%s lists %s before the mirror; install again", d.file, f.mirrors[0])
	default:
		d.noteSkipped(r, "docker.io", f.mirrors)
	}
	r.addMirror(d.Mirror)
	r.bypass(otherRegistries, "Docker uses mirrors only for docker.io")
	if d.exists("/var/snap/docker/current/config/daemon.json") {
		r.note("the Docker snap does not read %s: add the mirror to /var/snap/docker/current/config/daemon.json", d.file)
	}
	return nil
}
