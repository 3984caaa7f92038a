package wire

import (
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
)

// Limits on the messages that place runs (docs/protocol/runs.md).
const (
	MaxOffered = 64   // ranges in an Offer; states in a Receipt, and its pulls
	MaxRange   = 1024 // bytes of a key range
)

// OfRuns reports whether branches of this kind consist of key ranges of runs, and not of pointers.
func (c Copy) OfRuns() bool { return c == Copy_COPY_RUN_PATH || c == Copy_COPY_RUN_SPARE }

// OnPath reports whether copies of this kind are forwarded toward the root.
func (c Copy) OnPath() bool { return c == Copy_COPY_PATH || c == Copy_COPY_RUN_PATH }

func checkRange(packed []byte) error {
	if err := checkLen("key range", len(packed), MaxRange); err != nil {
		return err
	}
	return keyrange.Range(packed).Check()
}

func (m *Offer) check() error {
	if !m.Copy.OfRuns() {
		return fmt.Errorf("offer as copy %d: %w", m.Copy, ErrUnknown)
	}
	for _, r := range m.Ranges {
		if r.GetSalt() >= MaxRoots || r.GetCount() > MaxItems {
			return fmt.Errorf("range of %d objects under salt %d", r.Count, r.Salt)
		}
		err := errors.Join(checkRecord(r.GetHeader()), checkRange(r.GetKeys()), checkRange(r.GetReady()),
			checkPacked("removed keys", r.GetRemoved(), fingerprintSize, MaxItems))
		if err != nil {
			return err
		}
	}
	return errors.Join(checkServer(m.Server, m.Ref), checkPulse(m.Pulse))
}

func (m *Receipt) check() error {
	for _, s := range m.States {
		if err := errors.Join(checkRange(s.GetMissing()), checkRange(s.GetRefused()), checkRange(s.GetVacating()), checkIDs("full node", s.GetFull(), 1)); err != nil {
			return err
		}
	}
	for _, p := range m.Pulls {
		if err := checkRange(p.GetKeys()); err != nil {
			return err
		}
	}
	return nil
}

func (m *Slice) check() error {
	if len(m.Data) == 0 || m.Size > maxListSize || uint64(m.Offset)+uint64(len(m.Data)) > uint64(m.Size) {
		return fmt.Errorf("%d bytes at offset %d of a slice of %d", len(m.Data), m.Offset, m.Size)
	}
	return nil
}
