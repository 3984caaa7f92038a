package folder

import (
	"bytes"
	"io/fs"
	"os"
	"regexp"
	"slices"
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

// A Screen recognizes the files that hold credentials of tapestry.
type Screen struct {
	// IsServed, if not nil, reports whether a file is published and unchanged. Such a file is not
	// searched for a token, so that sharing a folder again need not read all its small files.
	IsServed func(osPath string, info fs.FileInfo) bool

	credentials [][]byte
}

// NewScreen returns a Screen that also recognizes the given files, and their copies.
func NewScreen(credentials []string) *Screen {
	s := new(Screen)
	for _, name := range credentials {
		if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() && info.Size() > 0 && info.Size() <= maxCredential {
			data, _ := os.ReadFile(name) // What cannot be read cannot be served either.
			s.credentials = append(s.credentials, data)
		}
	}
	return s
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
