package urlcache

import (
	"net/http"

	"github.com/tapestry-dolr/tapestry/mirror/internal/cache"
	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
)

// Releases 0.8.0 and 0.9.0 took the responses to different principals for equal if they had the
// same size and validator, and a directive such as must-revalidate. Their record for one principal
// may therefore have the digest of the file of another.

// wasConfusable reports whether those releases could wrongly take a response for another's.
func wasConfusable(response http.Header) bool {
	return httpcache.Public(response) && httpcache.Validator(response) != "" && !httpcache.Impersonal(response)
}

// isDoubtful reports whether e is such a record.
func (e representation) isDoubtful() bool {
	return e.Format < recordFormat && e.Status == http.StatusOK && wasConfusable(e.Header)
}

// vet returns e as a record of this release, unless it may have the file of another principal. A
// doubtful record is safe only if release 0.9.0 has downloaded its file anonymously. That release
// confused only large files with anonymous ones, and its version record says who has asked.
func (u *request) vet(e representation) (_ representation, ok bool) {
	if !e.isDoubtful() {
		return e, true
	}
	wasAnonymous := func(e representation) bool { return !e.Credentialed && !e.Checked }
	version, _ := load(u.cache.Records, u.nameOf(versionRecord, u.anonymous, e.identity()))
	ok = e.Size <= cache.SmallBlob
	if version.Digest == e.Digest {
		ok = wasAnonymous(version)
	}
	if !ok || !wasAnonymous(e) {
		return representation{}, false
	}
	e.Format = recordFormat
	return e, true
}
