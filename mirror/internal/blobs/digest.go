package blobs

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// Digest is the SHA-256 of a blob.
type Digest [sha256.Size]byte

// ParseDigest reads 64 hex digits.
func ParseDigest(text string) (d Digest, err error) {
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(d) {
		return d, fmt.Errorf("%q: want a SHA-256 of %d hex digits", text, 2*len(d))
	}
	return Digest(b), nil
}

// String returns the digest as hex digits.
func (d Digest) String() string { return hex.EncodeToString(d[:]) }
