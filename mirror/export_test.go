package mirror

import (
	"crypto/sha256"

	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/preheat"
)

// PauseHashing takes all hashing slots until resume is called.
func (m *Mirror) PauseHashing() (resume func()) { return m.cache.PauseHashing() }

// VerifiedFiles returns the number of files with a running or finished verification.
func (m *Mirror) VerifiedFiles() int { return m.cache.Verifications() }

// KeepFree gives the mirror a floor on a simulated disk.
func (m *Mirror) KeepFree(floor int64, free func() int64) {
	m.cache.KeepFree(func() cache.Space { return cache.Space{Free: free(), Floor: floor} })
}

// PinBlob pins the blob with this content.
func (m *Mirror) PinBlob(data []byte) error { return m.cache.Pin(sha256.Sum256(data), true) }

// PinImage pins blobs under one name, and returns how many are only in a shared directory.
func (m *Mirror) PinImage(digests ...cache.Digest) (shared int, err error) {
	return m.pins.add(preheat.Name{}, "", digests, new(gate.Trail))
}

// Of returns the floor of a file system.
func (f Floor) Of(size int64) int64 { return f.of(size) }
