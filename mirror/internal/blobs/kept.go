package blobs

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
)

// statesDir holds the states of complete blobs. Without them, a blob must be hashed before a peer
// can verify its parts.
const statesDir = "states"

func (s *Store) statesPath(d Digest) string { return filepath.Join(s.folder, statesDir, d.String()) }

// KeepStates stores the states of a complete blob atomically.
func (s *Store) KeepStates(d Digest, states *States) error {
	list := states.known()
	if len(list) == 0 {
		return nil
	}
	text := make([]byte, 0, len(list)*len(State{}))
	for _, state := range list {
		text = append(text, state[:]...)
	}
	return atomicfile.Write(s.statesPath(d), text)
}

// States returns what KeepStates has stored.
func (s *Store) States(d Digest) (*States, error) {
	text, err := atomicfile.ReadFile(s.statesPath(d))
	if err != nil {
		return nil, err
	}
	states := NewStates()
	for ; len(text) >= len(State{}); text = text[len(State{}):] {
		states.list = append(states.list, State(text))
	}
	return states, nil
}

// deleteWhole deletes a complete blob from the disk.
func (s *Store) deleteWhole(d Digest) {
	_ = os.Remove(s.wholePath(d)) // else it is listed again after a restart
	_ = os.Remove(s.statesPath(d))
}

// removeOldStates removes the states of blobs that are gone, and the temporary files of KeepStates.
func (s *Store) removeOldStates() error {
	infos, err := s.filesIn(statesDir)
	for _, info := range infos {
		name, _, temporary := strings.Cut(info.Name(), ".")
		if d, invalid := ParseDigest(name); invalid == nil && (temporary || !s.whole.Contains(d)) {
			_ = os.Remove(filepath.Join(s.folder, statesDir, info.Name())) // it does no harm
		}
	}
	return err
}
