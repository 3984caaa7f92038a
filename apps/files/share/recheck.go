package share

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// recheckRest is how many times as long as a recheck has taken the next one waits. Reports may be
// lies, so they get only a small part of the disk's time.
const recheckRest = 20

var errDamaged = errors.New("the file has other contents")

// recheck schedules hashing the files of g, for which a client claims to have received wrong bytes.
// That finds damage that leaves no trace in a file's metadata. It does not block.
func (s *Service) recheck(g tapestry.GUID) {
	if s.index.Has(g) {
		s.watch.reported.add(g)
	}
}

func (s *Service) checkReported(ctx context.Context) {
	for ctx.Err() == nil {
		for _, g := range s.watch.reported.take(ctx) {
			began := time.Now()
			damaged := s.findDamaged(g)
			rest := recheckRest * time.Since(began)
			if err := s.recordDamage(ctx, damaged); err != nil && ctx.Err() == nil {
				s.cfg.Log.Warn("could not update the records of changed files", "error", err)
			}
			s.suspect(g)
			if len(damaged) == 0 && !job.Sleep(ctx, rest) {
				return
			}
		}
	}
}

// findDamaged hashes the files of g in the order in which they are served, until one is intact.
func (s *Service) findDamaged(g tapestry.GUID) (damaged []content.Item) {
	_, items := s.index.Split(g, nil)
	for _, item := range items {
		if check(item) != nil {
			continue
		}
		err := disks.do(item.Name, item.Size, func() error {
			right, err := item.Rehash()
			if err == nil && !right {
				return errDamaged
			}
			return err
		})
		if err == nil {
			break
		}
		if err == errDamaged {
			s.cfg.Log.Warn("published file has changed, and is no longer served", "file", item.Name)
			damaged = append(damaged, item)
		}
	}
	return damaged
}

// recordDamage removes the times from the records of files, so that a restart does not trust them.
func (s *Service) recordDamage(ctx context.Context, damaged []content.Item) error {
	if len(damaged) == 0 {
		return nil
	}
	if err := s.lockFiles(ctx); err != nil {
		return err
	}
	defer s.unlockFiles()
	var items []content.Item
	for _, item := range damaged {
		if _, ok := s.index.Lookup(item.GUID, item.Name); ok {
			items = append(items, content.Restored(osFS{}, item, time.Time{}))
		}
	}
	return s.store.write(ctx, items)
}
