package folder

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	// A file from tapestry admit --new-key is an Ed25519 key in libp2p's encoding.
	keySize   = 68
	keyPrefix = "\x08\x01\x12\x40"
	// maxCredential bounds the files that are compared with credentials, in bytes.
	maxCredential = 1 << 20
	// maxInvitation bounds the files that are searched for a token, in bytes.
	maxInvitation = 8 << 10
)

// invitation matches a token from tapestry invite.
var invitation = regexp.MustCompile(`tapestry1[a-z2-7]{40}`)

// A Screen recognizes the entries that probably hold secrets, and are shared only on request.
//
// Including a directory includes all that it holds, but --include . permits only the shared
// directory itself. The rules also apply to the path that the user names, to a named file's
// directory, and to the target of a named link.
type Screen struct {
	// IsServed, if not nil, reports whether a file is published and unchanged. Such a file is not
	// searched for a token, so that sharing a folder again need not read all its small files.
	IsServed func(osPath string, info fs.FileInfo) bool

	guard       *guard
	home        fs.FileInfo // of this process, or nil
	credentials [][]byte
}

// NewScreen returns a Screen that also recognizes the given files, and their copies.
func NewScreen(credentials []string) *Screen {
	s := &Screen{guard: newGuard(Options{})}
	if home, err := os.UserHomeDir(); err == nil {
		s.home, _ = os.Stat(home)
	}
	for _, name := range credentials {
		if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() && info.Size() > 0 && info.Size() <= maxCredential {
			data, _ := os.ReadFile(name) // What cannot be read cannot be served either.
			s.credentials = append(s.credentials, data)
		}
	}
	return s
}

// Reason returns why the entry at osPath is sensitive, or "". paths are its slash-separated paths,
// as far up as the names of directories count.
func (s *Screen) Reason(osPath string, info fs.FileInfo, paths ...string) string {
	switch {
	case info.IsDir() && (os.SameFile(info, s.home) || s.guard.isHome(osPath, info)):
		return "a home directory"
	case info.Mode().IsRegular() && s.isCredential(osPath, info):
		return "a key, token or secret of tapestry"
	case slices.ContainsFunc(paths, isEnvFile):
		return "an environment file"
	case info.Mode()&fileAccess == 0 && slices.ContainsFunc(paths, isHidden):
		return "hidden, and only its owner may read it"
	case slices.ContainsFunc(paths, func(p string) bool { return strings.Contains("/"+p+"/", "/.ssh/") }): // also without modes
		return "a directory of SSH keys"
	}
	return ""
}

func (s *Screen) isCredential(name string, info fs.FileInfo) bool {
	size := info.Size()
	hasKnownSize := size == keySize || slices.ContainsFunc(s.credentials, func(c []byte) bool { return int64(len(c)) == size })
	if !hasKnownSize && (size > maxInvitation || (s.IsServed != nil && s.IsServed(name, info))) {
		return false
	}
	data, err := os.ReadFile(name)
	isKey := size == keySize && bytes.HasPrefix(data, []byte(keyPrefix))
	return err == nil && (isKey || invitation.Match(data) || slices.ContainsFunc(s.credentials, func(c []byte) bool { return bytes.Equal(c, data) }))
}

func isEnvFile(p string) bool {
	_, name := split(p)
	if strings.HasPrefix(name, ".env.") {
		return !slices.Contains([]string{".example", ".sample", ".template", ".dist"}, path.Ext(name))
	}
	return name == ".env" || name == "tapestry.env"
}

func isHidden(p string) bool {
	return slices.ContainsFunc(strings.Split(p, "/"), func(name string) bool {
		return strings.HasPrefix(name, ".") && name != "." && name != ".."
	})
}
