package mirror

import (
	"errors"
	"io/fs"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// maxStates is of how many files of other programs the states are remembered.
const maxStates = 1000

// statesOf returns the states of a file that is here or arrives. If they are not known, the file is
// read, and more of them follow.
func (m *Mirror) statesOf(d blobs.Digest, file *blobs.Reader) (*blobs.States, error) {
	if arriving := file.States(); arriving != nil {
		return arriving, nil
	}
	kept, err := m.store.States(d)
	if !errors.Is(err, fs.ErrNotExist) {
		return kept, err
	}
	states := blobs.NewStates()
	if before, known, _ := m.states.PeekOrAdd(d, states); known {
		return before, nil
	}
	if !m.group.Go(func() { m.readStates(d, states) }) {
		states.End(errClosed)
	}
	return states, nil
}

// readStates reads a file for its states. If it is wrong, it is not offered any more.
func (m *Mirror) readStates(d blobs.Digest, states *blobs.States) {
	file, err := m.find(m.ctx, d)
	if err == nil {
		defer file.Close()
		err = blobs.ReadStates(states, file, d)
	}
	if err == nil && m.store.Has(d) {
		err = m.store.KeepStates(d, states)
	}
	switch {
	case errors.Is(err, blobs.ErrWrong):
		m.store.Remove(d)
		m.withdraw([]blobs.Digest{d})
	case err != nil:
		m.states.Remove(d) // the next one who asks has it read again
	}
	if err != nil && m.ctx.Err() == nil {
		logger.Warnw("a file cannot be sent to other machines", "sha256", d, "error", err)
	}
}
