package share

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// Conditions lists the shared folders and published files that are not served as requested.
func (s *Service) Conditions() (all []health.Condition) {
	all = disks.conditions()
	manifests := map[tapestry.GUID]bool{} // those that are suspended
	for _, sh := range s.shares.all() {
		if c, ok := s.conditionOf(sh); ok {
			all = append(all, c)
		}
		for _, v := range []version{sh.Current, sh.Other} {
			if s.watch.stateOf(v.GUID) == suspended {
				manifests[v.GUID] = true
			}
		}
	}
	s.watch.mu.Lock()
	defer s.watch.mu.Unlock()
	if files := s.watch.withdrawn - len(manifests); files > 0 {
		text := fmt.Sprintf("published files are missing, changed or unreadable: %d not served", files)
		if s.watch.reason != nil {
			text += fmt.Sprintf("; the latest was %v", s.watch.reason)
		}
		all = append(all, health.Condition{
			Kind: "files_missing", Severity: health.Warning, Text: text,
			Fix: "tapestry objects     # then restore them, or share their folder again; publish or unpublish a file that is in none",
		})
	}
	return all
}

// isChanging reports whether a request is replacing sh, or has replaced or removed it.
func (s *Service) isChanging(sh *sharedFolder) bool {
	r := s.shares.replacing.Load()
	return (r != nil && r.Dir == sh.Dir) || s.shares.at(sh.manifest) != sh
}

// conditionOf returns what is wrong with a share, if anything.
func (s *Service) conditionOf(sh *sharedFolder) (c health.Condition, ok bool) {
	if !sh.lost && s.isChanging(sh) {
		return c, false
	}
	c = health.Condition{Subject: sh.Dir, Severity: health.Error}
	switch {
	case sh.lost:
		c.Kind = "manifest_lost"
		c.Text = fmt.Sprintf("the folder %q is not served: its manifest %s is missing or damaged", sh.Dir, sh.manifest)
		c.Fix = "tapestry share DIR     # an unchanged folder keeps its GUID"
	case s.watch.stateOf(sh.Current.GUID) == suspended:
		c.Kind = "folder_missing"
		c.Text = fmt.Sprintf("the shared folder %s is not served: its files are missing, changed or unreadable", sh.Dir)
		c.Fix = "mount or restore it, share it again, or unpublish it"
	case sh.Pending && s.countUnlisted(sh) > 0:
		c.Kind = "share_incomplete"
		c.Severity = health.Warning
		c.Text = fmt.Sprintf("sharing the folder %s failed or was interrupted: some of its files are served without a manifest", sh.Dir)
		c.Fix = "share it again, or unpublish it"
	}
	return c, c.Kind != ""
}

// An unlistedCount is a result of countUnlisted, for one generation of the file index.
type unlistedCount struct{ generation, files int }

// countUnlisted returns the number of served files in a share's directory that no manifest lists.
func (s *Service) countUnlisted(sh *sharedFolder) int {
	generation := s.watch.advance(0)
	c := sh.unlisted.Load()
	if c == nil || c.generation != generation {
		c = &unlistedCount{generation, len(s.unneeded(s.indexedIn(sh.Dir)))}
		sh.unlisted.Store(c)
	}
	return c.files
}
