package state

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
)

// restrictionsFile holds a LastRun. It maps the name of each restriction to its values, and
// servingKey to the field Serving.
const (
	restrictionsFile = "restrictions.json"
	servingKey       = "serving"
)

// A Restriction identifies a setting that restricts access to a daemon.
type Restriction struct {
	Setting         string
	Service, Option string // set if it is an option of one service
}

// String returns the restriction's name, such as "allow_file" or "expose db allow".
func (r Restriction) String() string {
	return strings.TrimSpace(r.Setting + " " + r.Service + " " + r.Option)
}

// LastRun is what a daemon remembers of its settings.
type LastRun struct {
	Restrictions map[Restriction][]string // with their values, for messages
	Serving      []string                 // the settings for other programs that were in no config file
}

// ReadLastRun returns the record in dir, which is empty if there is none.
func ReadLastRun(dir string) (LastRun, error) {
	var file map[string][]string
	_, err := readJSON(filepath.Join(dir, restrictionsFile), &file)
	if isDamage(err) {
		err = fmt.Errorf("%w; the file is damaged: check that the settings have all restrictions of the last run, and delete it", err)
	}
	// Releases up to 0.10.0 ran without restrictions, and listed those. Release 0.8.0, which alone
	// wrote "empty settings", left an outdated list in place.
	lacking := file["not in effect"]
	if file["empty settings"] != nil {
		lacking = nil
	}
	run := LastRun{Restrictions: map[Restriction][]string{}, Serving: file[servingKey]}
	for name, values := range file { // unordered: the keys are independent
		switch words := strings.Fields(name); {
		case name == servingKey || len(values) == 0 || slices.Contains(lacking, name):
		case len(words) == 1:
			run.Restrictions[Restriction{Setting: name}] = values
		case len(words) == 3 && (words[0] == "expose" || words[0] == "connect"):
			run.Restrictions[Restriction{words[0], words[1], words[2]}] = values
		}
	}
	return run, err
}

// Save replaces the record in dir, even on a full disk if it fits into the file's blocks.
func (run LastRun) Save(dir string) error {
	err := writeFile(filepath.Join(dir, restrictionsFile), run.encode())
	if atomicfile.DiskUnwritable(err) && run.overwrite(dir) == nil {
		return nil
	}
	return err
}

// overwrite writes the record into the existing file, which keeps its owner and its blocks.
func (run LastRun) overwrite(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, restrictionsFile), os.O_RDWR, 0)
	if err != nil {
		return withAdvice(dir, err)
	}
	former, err := io.ReadAll(f)
	if err == nil { // With padding, one write suffices, so no crash leaves a mix of both records.
		_, err = f.WriteAt(fmt.Appendf(nil, "%-*s", len(former), run.encode()), 0)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

func (run LastRun) encode() []byte {
	file := map[string][]string{servingKey: append([]string{}, run.Serving...)}
	for r, values := range run.Restrictions { // unordered: JSON sorts the keys
		file[r.String()] = values
	}
	b, _ := json.MarshalIndent(file, "", "  ") // It holds only strings.
	return append(b, '\n')
}

// DropRestriction lets the stopped daemon of a state directory start without a restriction.
func DropRestriction(dir, name string) error {
	unlock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer unlock()
	run, err := ReadLastRun(dir)
	if err != nil {
		return err
	}
	var names []string
	for r := range run.Restrictions { // unordered: sorted below
		if r.String() == name {
			delete(run.Restrictions, r)
			return run.overwrite(dir) // The caller may be root, and the daemon another user.
		}
		names = append(names, r.String())
	}
	slices.Sort(names)
	return fmt.Errorf("the last run in %s had no restriction %q: name one of %q", dir, name, names)
}
