package daemon

import (
	"maps"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// A restrictionRecord describes a run of the daemon, and holds the restrictions of earlier runs
// until the operator confirms their removal. It is immutable.
type restrictionRecord struct {
	values   map[string][]string // the latest values of each restriction, by key
	files    map[string]string   // the config file that holds a restriction in this run; see recordedPath
	inactive []string            // the keys of the restrictions that this run lacks; nil before release 0.9.0
	serving  []string            // see servingFlags
	// requiresSecret is apart from values, because the removal of a secret needs no confirmation.
	requiresSecret bool
	// emptySettings lists the empty settings that left the overlay open. Only release 0.8.0 sets it.
	emptySettings []string

	// These fields are not persisted.
	dropped    []restriction // those of values that this run lacks; nil in a record from the file
	unreadable error         // why the earlier restrictions are unknown
}

// The file maps the key of each restriction to its values. These keys hold the record's other
// fields. A release keeps the keys that it does not know.
const (
	fileKeyPrefix = "file of " // followed by the key of a restriction
	inactiveKey   = "not in effect"
	servingKey    = "serving"
	emptyKey      = "empty settings"
	// secretKey is also the key of the secret as a restriction. A run without one lists it under
	// inactiveKey, which release 0.9.0 overwrites, so that statement never outlasts its run.
	secretKey = "secret"
)

// readRestrictionRecord returns the record of the last run in dir.
func readRestrictionRecord(dir string) restrictionRecord {
	file, err := state.ReadRestrictions(dir)
	r := decodeRestrictions(file)
	r.unreadable = err
	return r
}

func decodeRestrictions(file state.Restrictions) restrictionRecord {
	r := restrictionRecord{values: map[string][]string{}, files: map[string]string{}}
	for key, values := range file { // unordered: the keys are independent
		held, isFile := strings.CutPrefix(key, fileKeyPrefix)
		switch {
		case key == inactiveKey:
			r.inactive = values
		case key == servingKey:
			r.serving = values
		case key == emptyKey:
			r.emptySettings = values
		case key == secretKey:
			r.requiresSecret = true
		case isFile && len(values) > 0:
			r.files[held] = values[0]
		case len(values) > 0:
			r.values[key] = values
		}
	}
	return r
}

func (r restrictionRecord) encode() state.Restrictions {
	file := state.Restrictions{inactiveKey: r.inactive, servingKey: r.serving, emptyKey: r.emptySettings}
	maps.DeleteFunc(file, func(_ string, values []string) bool { return values == nil })
	maps.Copy(file, r.values)
	if r.requiresSecret {
		file[secretKey] = []string{"required"}
	}
	for key, path := range r.files { // unordered: the keys are independent
		file[fileKeyPrefix+key] = []string{path}
	}
	return file
}

// with returns the record of a daemon that runs with cfg. Any restriction replaces a record that is
// unreadable.
func (r restrictionRecord) with(cfg config.Config) restrictionRecord {
	next := r
	next.values = maps.Clone(r.values)
	next.files = map[string]string{}
	next.emptySettings = nil
	next.dropped = nil
	for _, s := range restrictionsOf(cfg, r.pinnedServices()...) {
		if len(s.values) > 0 && s.isFromFile(cfg) {
			next.files[s.key] = recordedPath(cfg)
		}
		switch {
		case !s.applies:
		case len(s.values) > 0:
			next.values[s.key] = s.values
			next.unreadable = nil
		case r.values[s.key] != nil:
			next.dropped = append(next.dropped, s)
		}
	}
	if r.requiresSecret && slices.ContainsFunc(secretSettings, cfg.IsFromFile) {
		next.files[secretKey] = recordedPath(cfg)
	}
	next.inactive = next.inactiveKeys()
	return next
}

func (r restrictionRecord) pinnedServices() (names []string) {
	for key := range r.values { // unordered: pinRestrictions sorts
		if name, ok := strings.CutPrefix(key, "connect "); ok {
			names = append(names, strings.TrimSuffix(name, " peer"))
		}
	}
	return names
}

// confirmed returns the record without the dropped restrictions that q confirms, and their keys.
func (r restrictionRecord) confirmed(q control.ReloadRequest) (next restrictionRecord, keys []string) {
	next = r
	next.values = maps.Clone(r.values)
	next.dropped = nil
	next.unreadable = nil
	for _, s := range r.dropped {
		if confirms(q, s.key) {
			delete(next.values, s.key)
			keys = append(keys, s.key)
		} else {
			next.dropped = append(next.dropped, s)
		}
	}
	next.inactive = next.inactiveKeys()
	return next, keys
}

func (r restrictionRecord) droppedKeys() (keys []string) {
	for _, s := range r.dropped {
		keys = append(keys, s.key)
	}
	return keys
}

// inactiveKeys never returns nil, which stands for an older release.
func (r restrictionRecord) inactiveKeys() []string {
	keys := append([]string{}, r.droppedKeys()...)
	if !r.requiresSecret {
		keys = append(keys, secretKey)
	}
	return keys
}

// replaces reports whether r must be written over the file that holds former. An unreadable file is
// kept, so that its warning outlasts a restart.
func (r restrictionRecord) replaces(former restrictionRecord) bool {
	if r.unreadable != nil {
		return false
	}
	return former.unreadable != nil || !maps.EqualFunc(former.encode(), r.encode(), slices.Equal)
}
