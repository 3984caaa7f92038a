package folder

import (
	"fmt"
	"slices"
	"strings"
)

// An Action is what a restore does with a path.
type Action string

// The actions of a restore.
const (
	Add      Action = "add"
	Replace  Action = "replace"
	Delete   Action = "delete"
	Chmod    Action = "chmod"
	Conflict Action = "conflict"
)

// A Change is a step of a restore.
type Change struct {
	Action Action `json:"action"`
	Path   string `json:"path"`
	// OldMode and NewMode are the permissions in octal, if they change.
	OldMode string `json:"old_mode,omitempty"`
	NewMode string `json:"new_mode,omitempty"`
}

// A Failure is a path that could not be restored.
type Failure struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
	err    error
}

// A Report describes a restore. Its paths are slash-separated and relative to the target.
type Report struct {
	Files   int   `json:"files"`             // all regular files
	Size    int64 `json:"size"`              // of all files, in bytes
	Deleted int   `json:"deleted,omitempty"` // files and links
	// ModesChanged counts the existing paths that get other permissions.
	ModesChanged int `json:"modes_changed,omitempty"`
	// Stricter lists the paths that have fewer readers than their source and the umask allow.
	Stricter []string `json:"stricter,omitempty"`
	// Leftovers are not part of the folder, and stay. A directory stands for all that it holds.
	Leftovers []string `json:"leftovers,omitempty"`
	// Excluded lists the paths of the target or the folder that were neither written nor deleted.
	Excluded []string  `json:"excluded,omitempty"`
	Failed   []Failure `json:"failed,omitempty"`
	Warnings []string  `json:"warnings,omitempty"`
	// Outdated means that an earlier version has left something that an update would delete.
	Outdated bool `json:"outdated,omitempty"`
}

// A ConflictError reports that a restore would destroy other content.
type ConflictError struct {
	Paths []string // slash-separated, relative to the target
	// NonEmpty is the subset of Paths that are non-empty directories, which force does not replace.
	NonEmpty []string
	// Edited is the subset of Paths that have changed since they were restored.
	Edited []string
	// Mixed means that the paths may be from a folder that is no longer on record.
	Mixed bool
}

// Error lists the first few paths.
func (e *ConflictError) Error() string {
	const limit = 10
	var list []string
	for _, p := range e.Paths[:min(len(e.Paths), limit)] {
		item := fmt.Sprintf("%q", p)
		switch {
		case slices.Contains(e.NonEmpty, p):
			item += " (a non-empty directory)"
		case slices.Contains(e.Edited, p):
			item += " (edited locally)"
		}
		list = append(list, item)
	}
	if len(e.Paths) > limit {
		list = append(list, fmt.Sprintf("and %d more", len(e.Paths)-limit))
	}
	return "other content is in the way: " + strings.Join(list, ", ")
}

func (e *ConflictError) add(p string, edited bool) {
	e.Paths = append(e.Paths, p)
	if edited {
		e.Edited = append(e.Edited, p)
	}
}

// orNil returns e, or nil if it has no paths.
func (e *ConflictError) orNil() error {
	if len(e.Paths) == 0 {
		return nil
	}
	return e
}
