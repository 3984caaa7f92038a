package urlcache

import (
	"net/http"

	"github.com/tapestry-dolr/tapestry/mirror/internal/httpcache"
)

// Releases 0.8.0 and 0.9.0 took the responses to different principals for equal if they had the same
// size and validator, and a directive such as must-revalidate. Their record for one principal may
// therefore have the digest of the file of another.

// wasConfusable reports whether those releases could wrongly take a response for another's.
func wasConfusable(response http.Header) bool {
	return httpcache.Public(response) && httpcache.Validator(response) != "" && !httpcache.Impersonal(response)
}

// isDoubtful reports whether e is such a record. It never saves a download.
func (e representation) isDoubtful() bool {
	return !e.Own && e.Status == http.StatusOK && wasConfusable(e.Header)
}

// mayBeOfOther reports whether the client must not get a record even in an outage. An anonymous one
// may get a doubtful record, unless its version has been downloaded with credentials.
func (u *request) mayBeOfOther(e representation) bool {
	if !e.isDoubtful() {
		return false
	}
	if u.hasCredentials {
		return true
	}
	e.Validator = httpcache.Validator(e.Header)
	version, _ := load(u.cache.Records, u.nameOf(versionRecord, u.anonymous, e.identity()))
	return version.Credentialed && version.Digest == e.Digest
}
