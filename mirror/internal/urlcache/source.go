package urlcache

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

// errReplaced reports that the origin no longer has the version that a check has named.
var errReplaced = fmt.Errorf("the file has changed at its origin: %w", origin.ErrNotContent)

// A source implements cache.Origin for one version.
type source struct {
	request *request
	version representation
	begun   atomic.Pointer[http.Response] // that of the check, until its body is taken
}

// discard closes the response of the check, if the body comes from elsewhere. Otherwise the origin
// would fill the socket's buffers.
func (s *source) discard() {
	if unused := s.begun.Swap(nil); unused != nil {
		unused.Body.Close()
	}
}

// Open implements cache.Origin.
func (s *source) Open(ctx context.Context, from, to int64) (io.ReadCloser, int64, error) {
	q := s.request.originRequest(s.request.whole.Clone())
	if s.version.Header.Get("Content-Encoding") == "" {
		q.Header.Del("Accept-Encoding")
	}
	if from == 0 {
		q.Begun = s.begun.Swap(nil)
	}
	q.Verify = func(resp *http.Response) error {
		if s.request.describe(resp, time.Now()).identity() != s.version.identity() {
			return errReplaced
		}
		return nil
	}
	d, err := s.request.cache.Origin.Open(ctx, q, from, to, s.version.Size)
	switch {
	case origin.Unavailable(err):
		return nil, 0, fmt.Errorf("%w: %w", cache.ErrUnavailable, err)
	case err != nil:
		return nil, 0, err
	case d.Size != s.version.Size:
		d.Close()
		return nil, 0, errReplaced
	}
	return d, d.Size, nil
}
