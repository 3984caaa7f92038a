package gate

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"net/http"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// source implements cache.Origin.
type source struct {
	*request
	credential origin.Credential
	// proof makes the source verify a whole blob itself, and record that the origin has it.
	proof bool
}

// Open implements cache.Origin.
func (s *source) Open(ctx context.Context, from, to int64) (io.ReadCloser, int64, error) {
	q := s.originRequest(s.credential)
	d, err := s.gate.Origin.Open(ctx, q, from, to, s.consent().Size)
	if err != nil {
		switch {
		case (origin.Denied(err) || origin.Hidden(err)) && s.isRegistry():
			s.gate.refuse(s.Access, s.credential)
		case origin.Missing(err):
			s.recordMissing(ctx, s.credential)
		}
		return nil, 0, s.fail(err)
	}
	b := &body{Download: d, source: s}
	if s.proof && from == 0 {
		b.hash, b.remaining = sha256.New(), d.Size
		if to == 0 && d.Size >= 0 && d.Size <= sampleSize {
			return b.verifyFirst()
		}
	}
	return b, d.Size, nil
}

// fail records an error of the origin, and wraps it for the cache.
func (s *source) fail(err error) error {
	s.mu.Lock()
	s.failure = err
	s.mu.Unlock()
	switch {
	case origin.Status(err) == http.StatusRequestedRangeNotSatisfiable:
		return fmt.Errorf("%w: %w", cache.ErrRange, err)
	case origin.Unavailable(err):
		return fmt.Errorf("%w: %w", cache.ErrUnavailable, err)
	}
	return err
}

// body is the body of a source.
type body struct {
	*origin.Download
	source    *source
	hash      hash.Hash // nil unless the body is a proof
	remaining int64
}

// verifyFirst reads a small blob whole, so that wrong content is an error rather than a response
// that is cut off.
func (b *body) verifyFirst() (io.ReadCloser, int64, error) {
	defer b.Close()
	data, err := io.ReadAll(b)
	if err == nil && sha256.Sum256(data) != b.source.Digest {
		err = blobs.ErrWrong
	}
	return io.NopCloser(bytes.NewReader(data)), int64(len(data)), err
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	n, err := b.Download.Read(p)
	if b.hash != nil {
		b.hash.Write(p[:n])
		if b.remaining -= int64(n); b.remaining == 0 || err == io.EOF {
			if s := b.source; blobs.Digest(b.hash.Sum(nil)) == s.Digest {
				s.gate.prove(s.Digest, s.grants(*s.consent())...)
			}
			b.hash = nil
		}
	}
	if err != nil && err != io.EOF {
		err = b.source.fail(err)
	}
	return n, err
}
