package urlcache

import (
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// nameWithPort returns the name under which releases up to 0.11.0 have stored the anonymous
// response, if their client has written the usual port. Such a record or pin still stands in during
// an outage.
func (u *request) nameWithPort() blobs.Digest {
	return responses.Key{Method: resourceRecord, URL: origin.WithUsualPort(*u.Target)}.For(string(u.anonymous)).Digest
}
