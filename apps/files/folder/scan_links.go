package folder

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
)

var errCycle = errors.New("the link leads to a directory that contains it")

// addLink lists a symbolic link, or what it leads to.
func (s *scan) addLink(ctx context.Context, at position, d fs.DirEntry) error {
	target, err := os.Readlink(at.osPath)
	if err != nil {
		s.AddUnreadable(at.path, err)
		return nil
	}
	isOutside := leaves(at, target)
	if isOutside && s.FollowLinks {
		return s.follow(ctx, at)
	}
	if s.Visit == nil { // A visitor serves no links.
		info, err := d.Info()
		if err != nil {
			s.AddUnreadable(at.path, err)
			return nil
		}
		if s.isSensitive(at, info) {
			return nil
		}
	}
	if isOutside {
		s.OutsideLinks = append(s.OutsideLinks, at.path)
	}
	return s.list(Entry{Path: at.path, Kind: Link, Target: filepath.ToSlash(target)})
}

// leaves reports whether a link would lead elsewhere in a copy of the tree at.base.
func leaves(at position, target string) bool {
	parent, _ := relative(at.base, filepath.Dir(at.osPath))
	if isRooted(target) || !filepath.IsLocal(filepath.Join(parent, target)) {
		return true
	}
	if target == filepath.Clean(target) {
		return false // Any link on the way is judged by itself.
	}
	// After another link, ".." does not mean what it seems to.
	resolved, err := filepath.EvalSymlinks(at.osPath)
	_, inside := relative(at.base, resolved)
	return err == nil && !inside
}

// isRooted is like [filepath.IsAbs], but also holds for \dir and D:dir on Windows.
func isRooted(target string) bool {
	return filepath.VolumeName(target) != "" || path.IsAbs(filepath.ToSlash(target))
}

// relative returns the path of name in dir, and whether it is dir or is below it.
func relative(dir, name string) (rel string, inside bool) {
	rel, err := filepath.Rel(dir, name)
	return rel, err == nil && filepath.IsLocal(rel)
}

// follow lists the target of a link under the link's name.
func (s *scan) follow(ctx context.Context, link position) error {
	var info fs.FileInfo
	target, err := filepath.EvalSymlinks(link.osPath)
	if err == nil {
		info, err = os.Lstat(target)
	}
	via := append(slices.Clip(link.via), link.osPath)
	for _, name := range via {
		if _, inside := relative(target, name); inside && err == nil {
			err = errCycle
		}
	}
	if err != nil {
		s.AddUnreadable(link.path, err)
		return nil
	}
	if reason := s.forbidden(target); reason != "" {
		s.omit(link.path, reason)
		return nil
	}
	s.Followed = append(s.Followed, link.path)
	return s.add(ctx, position{path: link.path, osPath: target, base: target, via: via}, fs.FileInfoToDirEntry(info))
}

// forbidden returns the reason why a link must not give access to target, or "".
func (s *scan) forbidden(target string) string {
	if rel, inside := relative(s.top, target); inside {
		for p := filepath.ToSlash(rel); p != "."; p = path.Dir(p) {
			if reason := s.excluded(p); reason != "" {
				return "its target is " + reason
			}
		}
	}
	for dir := target; s.SkipDir != nil && dir != filepath.Dir(dir); {
		dir = filepath.Dir(dir)
		if reason := s.SkipDir(dir); reason != "" {
			return "it leads into " + dir + ": " + reason
		}
	}
	return ""
}
