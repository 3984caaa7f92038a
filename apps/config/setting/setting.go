// Package setting reads a table of settings from the tags of a struct. Each field is one row:
//
//	key      the setting's name, or "-" for a field that is no setting
//	group    the section of the help; without it, the setting has no flag of the daemon
//	default  the value if no source sets it, as a user would write it; otherwise the zero value
//	help     the text of the flag and of the reference page
//	is       the setting's traits, separated by spaces
//	words    words that suggest this setting in the name of an unknown variable
package setting

import (
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// A Trait is a property that some settings have.
type Trait string

// The traits.
const (
	Size    Trait = "size"    // it is a number of bytes, which may have a unit
	Path    Trait = "path"    // it is a path, which may begin with ~
	Beside  Trait = "beside"  // it may hold paths that are relative to the config file
	Input   Trait = "input"   // the daemon reads that file when it starts
	Reloads Trait = "reloads" // a change takes effect without a restart
	Access  Trait = "access"  // it determines who can use the daemon, or what for
	Serves  Trait = "serves"  // other programs depend on what it enables
)

// A Setting is one row of a Table.
type Setting struct {
	Key, Group, Default, Help string
	Words                     []string
	Type                      reflect.Type

	traits []string
	index  int
}

// Is reports whether s has a trait.
func (s Setting) Is(t Trait) bool { return slices.Contains(s.traits, string(t)) }

// Flag returns the name of the flag for a key.
func Flag(key string) string { return strings.ReplaceAll(key, "_", "-") }

// AddFlag defines the flag of s. Its help states the default, which applies after all sources.
func (s Setting) AddFlag(flags *pflag.FlagSet) {
	switch name, zero := Flag(s.Key), reflect.Zero(s.Type).Interface(); zero.(type) {
	case bool:
		flags.Bool(name, s.Default == "true", s.Help)
	case int:
		flags.Int(name, 0, s.Help)
	case int64:
		flags.Int64(name, 0, s.Help)
	case float64:
		flags.Float64(name, 0, s.Help)
	case time.Duration:
		flags.Duration(name, 0, s.Help)
	case []string:
		flags.StringArray(name, nil, s.Help)
	default:
		flags.String(name, "", s.Help)
	}
}

// A Table holds the settings of the struct T, in the order of its fields.
type Table[T any] []Setting

// Of returns the table of T.
func Of[T any]() (table Table[T]) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		if tag := f.Tag.Get; tag("key") != "-" {
			table = append(table, Setting{
				Key: tag("key"), Group: tag("group"), Default: tag("default"), Help: tag("help"),
				Words: strings.Fields(tag("words")), Type: f.Type, traits: strings.Fields(tag("is")), index: f.Index[0],
			})
		}
	}
	return table
}

// Get returns the setting with a key, or the zero Setting.
func (t Table[T]) Get(key string) Setting {
	if i := slices.IndexFunc(t, func(s Setting) bool { return s.Key == key }); i >= 0 {
		return t[i]
	}
	return Setting{}
}

// With returns the keys of the settings that have all the given traits.
func (t Table[T]) With(traits ...Trait) (keys []string) {
	for _, s := range t {
		if !slices.ContainsFunc(traits, func(trait Trait) bool { return !s.Is(trait) }) {
			keys = append(keys, s.Key)
		}
	}
	return keys
}

// Value returns the field of a setting in of.
func (t Table[T]) Value(of *T, key string) reflect.Value {
	return reflect.ValueOf(of).Elem().Field(t.Get(key).index)
}

// Strings returns the value of a setting that is a string or a list, or nil if it is empty.
func (t Table[T]) Strings(of *T, key string) []string {
	v := t.Value(of, key)
	if v.Kind() == reflect.String && v.Len() > 0 {
		return []string{v.String()}
	}
	list, _ := v.Interface().([]string)
	return list
}
