package daemon

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/setting"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// This file refuses the configurations in which an accident, rather than a decision, has widened
// access: a variable that a template left empty, or a config file that is gone (ADR 98).

// keyOfSource returns the key of an element of config.Config.EmptyRestrictions.
func keyOfSource(source string) string {
	name, _, _ := strings.Cut(source, " ")
	name = strings.TrimPrefix(strings.TrimPrefix(name, config.Prefix), "--")
	return strings.ReplaceAll(strings.ToLower(name), "-", "_")
}

// emptyAndOpen returns the empty settings that leave the overlay open.
func emptyAndOpen(cfg config.Config, hasSecret bool) []string {
	if hasSecret || cfg.AllowFile != "" || len(cfg.Operator) > 0 || cfg.SwarmKeyFile != "" {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(cfg.EmptyRestrictions), func(source string) bool {
		return !admits(keyOfSource(source))
	})
}

// A lastRun is what the state directory reveals about the access that the last run has given.
type lastRun struct {
	restrictions     []string // the keys of those in effect
	wasOpen          bool     // the overlay is known to have admitted any node
	hadEmptySettings bool     // release 0.8.0 has run with an open overlay and an empty setting
}

// lastRun interprets the record that was read from dir.
func (r restrictionRecord) lastRun(dir string) (last lastRun) {
	for key := range r.values { // unordered: the result is a set
		if !slices.Contains(r.inactive, key) {
			last.restrictions = append(last.restrictions, key)
		}
	}
	last.wasOpen = r.unreadable == nil && state.HasRun(dir) && !slices.ContainsFunc(last.restrictions, admits)
	last.hadEmptySettings = len(r.emptySettings) > 0
	return last
}

// admits reports whether the setting with a key makes the overlay private.
func admits(key string) bool { return table.Get(key).Is(setting.Admits) }

// An emptySetting is a setting that restricts access, and that a start has set to nothing.
type emptySetting struct {
	key        string
	leavesOpen bool // with a value, it would make the overlay private, which nothing else does
	isDeclared bool // the start sets private, so it is meant to have a secret or none
}

// widens reports whether the start may admit somebody whom the last run did not, although no setting
// says so.
func (e emptySetting) widens(last lastRun) bool {
	if !e.leavesOpen || last.wasOpen {
		return false
	}
	return slices.Contains(last.restrictions, e.key) || !(e.isDeclared || last.hadEmptySettings)
}

// checkAccidents refuses a start only if it would admit somebody whom the last run did not, and no
// setting says so.
func (p *plan) checkAccidents() error {
	record := readRestrictionRecord(p.cfg.State)
	last := record.lastRun(p.cfg.State)
	opening := emptyAndOpen(p.cfg, p.private.Secrets != nil)
	for _, source := range p.cfg.EmptyRestrictions {
		empty := emptySetting{key: keyOfSource(source), leavesOpen: slices.Contains(opening, source), isDeclared: p.cfg.IsSet("private")}
		if !empty.widens(last) {
			continue
		}
		advice := "remove it"
		if !slices.Contains(last.restrictions, empty.key) { // Hosts with such a restriction have no need for private.
			advice += ", or set private to false"
		}
		return fmt.Errorf("%w: %s is empty, so the overlay would be open to anyone who can reach it: "+
			"give it a value; if the overlay is meant to be open, %s", tapestry.ErrOption, source, advice)
	}
	for _, s := range record.with(p.cfg).dropped {
		file := record.fileOf(p.cfg.State, s.key)
		if fault := faultOf(file); fault != "" && !confirms(p.running.reload, s.key) {
			return fmt.Errorf("%w: %s is %s, and held the restriction %q, without which %s: restore the file. "+
				"If the change is intended, replace it with a file that has a comment, such as \"# no settings\"", tapestry.ErrOption, file, fault, s.key, s.effect)
		}
	}
	return nil
}

// confirms reports whether a reload confirms the removal of a restriction.
func confirms(q control.ReloadRequest, key string) bool {
	return q.ConfirmAccess && (q.Restriction == "" || q.Restriction == key)
}

// fileOf returns the config file that has held a restriction, or "".
func (r restrictionRecord) fileOf(dir, key string) string {
	path := r.files[key]
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// recordedPath returns the path of the config file for the record. One in the state directory is
// relative, so that the directory can move.
func recordedPath(cfg config.Config) string {
	file, dir := pathValues(cfg.File)[0], pathValues(cfg.State)[0]
	if relative, err := filepath.Rel(dir, file); err == nil && filepath.IsLocal(relative) {
		return relative
	}
	return file
}

// faultOf describes the accident that has happened to a config file, or returns "". A file that
// holds only comments has been edited on purpose.
func faultOf(file string) string {
	if file == "" || isStream(file) {
		return ""
	}
	text, err := os.ReadFile(file)
	_, linkErr := os.Lstat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist) && linkErr == nil:
		return "a dangling link"
	case errors.Is(err, fs.ErrNotExist):
		return "missing"
	case err == nil && len(bytes.Trim(text, " \t\r\n\x00\uFEFF")) == 0:
		return "empty"
	}
	return ""
}
