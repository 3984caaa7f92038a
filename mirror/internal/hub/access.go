package hub

import (
	"context"
	"encoding/json"
	"net/http"
	"regexp"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// A gated repository shows its model card, license and illustrations to everyone, so access to one
// file says little about the others.

var (
	illustration = regexp.MustCompile(`(?i)\.(png|jpe?g|gif|webp|avif|svg|bmp|tiff?|mp[34]|mov|webm|wav|flac|ogg|pdf|md|txt)$`)
	notGated     = regexp.MustCompile(`"gated":\s*false`)
)

// describeAccess tells the gate what the response to a query shows about the repository.
func (q *request) describeAccess(query *gate.Query) {
	if q.resource.verb != "resolve" {
		query.OpensInner = func(r responses.Response) bool { return notGated.Match(r.Body) && !isGated(r) }
		return
	}
	query.Conclusive = func(r responses.Response) bool {
		_, err := blobs.ParseDigest(strings.Trim(r.Header.Get("X-Linked-Etag"), `"`))
		return err == nil && !illustration.MatchString(q.resource.path)
	}
	query.Edition = commitOf
	query.EditionIsPublic = q.isPublicCommit
}

// commitOf returns the commit that a response reports, or "".
func commitOf(r responses.Response) string {
	return commitForm.FindString(r.Header.Get("X-Repo-Commit"))
}

// isPublicCommit reports whether the hub describes a commit to an anonymous request, as not gated.
func (q *request) isPublicCommit(ctx context.Context, commit string) bool {
	r, err := q.gate.Send(ctx, origin.Request{Method: http.MethodGet, URL: q.revisionURL(commit), Header: q.header})
	var info repositoryInfo
	return err == nil && json.Unmarshal(r.Body, &info) == nil && info.Commit == commit && !isGated(r)
}
