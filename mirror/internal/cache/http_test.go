package cache

import (
	"crypto/sha256"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

func TestVerifiedWithholdsLastByte(t *testing.T) {
	for text, right := range map[string]bool{"hello world": true, "hallo world": false} { // unordered: each for itself
		hash := sha256.New()
		hash.Write([]byte(text[:5]))
		v := &verified{from: strings.NewReader(text[5:]), left: 6, hash: hash, want: sha256.Sum256([]byte("hello world"))}
		got, err := io.ReadAll(v)
		if (right && (err != nil || len(got) != 6)) || (!right && (!errors.Is(err, blobs.ErrWrong) || len(got) != 5)) {
			t.Errorf("%s: %q, %v", text, got, err)
		}
	}
}
