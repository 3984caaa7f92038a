package share

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/health"
)

// Conditions lists the shared folders and published files that the disk no longer has.
func (s *Service) Conditions() (all []health.Condition) {
	for _, sh := range s.shares.all() {
		if sh.lost {
			all = append(all, health.Condition{
				Kind: "manifest_lost", Subject: sh.Dir, Severity: health.Error,
				Text: fmt.Sprintf("the folder %q is not served: its manifest %s is missing or damaged", sh.Dir, sh.manifest),
				Fix:  "tapestry share DIR     # an unchanged folder keeps its GUID",
			})
		} else if s.watch.stateOf(sh.Current.GUID) == suspended {
			all = append(all, health.Condition{
				Kind: "folder_missing", Subject: sh.Dir, Severity: health.Error,
				Text: fmt.Sprintf("the shared folder %s is not served: its files are missing, changed or unreadable", sh.Dir),
				Fix:  "mount or restore it, share it again, or unpublish it",
			})
		}
	}
	s.watch.mu.Lock()
	defer s.watch.mu.Unlock()
	if files := s.watch.withdrawn - len(all); files > 0 {
		text := fmt.Sprintf("published files are missing, changed or unreadable: %d not served", files)
		if s.watch.reason != nil {
			text += fmt.Sprintf("; the latest was %v", s.watch.reason)
		}
		all = append(all, health.Condition{
			Kind: "files_missing", Severity: health.Warning, Text: text,
			Fix: "tapestry objects     # then restore them, publish them again, or unpublish them",
		})
	}
	return all
}
