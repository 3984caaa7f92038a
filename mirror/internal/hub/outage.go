package hub

import (
	"encoding/json"
	"net/http"
	"slices"

	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// Clients reach the same file in several ways: by branch or by commit, in a snapshot or alone. So
// that each way works in an outage after any other has, a response is also stored under its commit,
// along with the commit of its revision.

// query returns the query for key, without its Fetch function.
func (q *request) query(key responses.Key) gate.Query {
	query := gate.Query{Access: q.access, Key: key}
	if q.resource.verb != "" {
		q.describeAccess(&query)
		query.Series = q.resource.revision
		query.Derive = func(r responses.Response) map[responses.Key]responses.Response { return q.derive(key, r) }
		query.Recall = func(lookup gate.Lookup) (gate.Result, bool) { return q.recall(key, lookup) }
	}
	return query
}

// keyAt returns the key for the requested resource at a commit.
func (q *request) keyAt(key responses.Key, commit string) responses.Key {
	key.URL = q.url + q.resource.at(commit).target()
	return key
}

// commitKey is the key of a response whose X-Repo-Commit is the commit of the requested revision.
func (q *request) commitKey() responses.Key {
	return responses.Key{Method: "COMMIT", URL: q.revisionURL(q.resource.revision)}
}

// revisionURL returns the URL at which the hub describes a revision of the repository.
func (q *request) revisionURL(revision string) string {
	r := resource{kind: q.resource.kind, name: q.resource.name, verb: "revision", revision: revision}
	return q.url + r.target()
}

// repositoryInfo is the part of the response to a revision request that the mirror reads.
type repositoryInfo struct {
	Commit string `json:"sha"`
	Files  []struct {
		Path string `json:"rfilename"`
	} `json:"siblings"`
}

// derive returns the responses that follow from r, the response for key.
func (q *request) derive(key responses.Key, r responses.Response) map[responses.Key]responses.Response {
	commit := r.Header.Get("X-Repo-Commit")
	if q.resource.verb == "revision" && r.Status == http.StatusOK {
		var info repositoryInfo
		if json.Unmarshal(r.Body, &info) == nil {
			commit = info.Commit
		}
	}
	derived := map[responses.Key]responses.Response{}
	switch {
	case commitForm.MatchString(q.resource.revision):
		derived[q.keyAt(key, q.resource.revision)] = r
	case commitForm.MatchString(commit):
		derived[q.keyAt(key, commit)] = r
		derived[q.commitKey()] = responses.Response{Status: http.StatusOK, Header: http.Header{"X-Repo-Commit": {commit}}}
	case slices.Contains([]string{"RevisionNotFound", "RepoNotFound"}, r.Header.Get("X-Error-Code")):
		derived[q.commitKey()] = r
	}
	return derived
}

// recall finds the response for key during an outage.
func (q *request) recall(key responses.Key, lookup gate.Lookup) (gate.Result, bool) {
	literal, hasLiteral := lookup(key)
	commit := q.resource.revision
	if !commitForm.MatchString(commit) {
		head, ok := lookup(q.commitKey())
		switch {
		case !ok || (hasLiteral && !head.Time.After(literal.Time)):
			return literal, hasLiteral
		case head.Status != http.StatusOK:
			return head, true
		}
		commit = head.Header.Get("X-Repo-Commit")
	}
	if at := q.keyAt(key, commit); at != key {
		if r, ok := lookup(at); ok {
			return r, true
		}
	}
	if hasLiteral || q.resource.verb != "resolve" {
		return literal, hasLiteral
	}
	return q.recallAbsence(commit, lookup)
}

// recallAbsence returns a 404 if the stored listing of a commit lacks the requested file. Libraries
// probe for many optional files, and fail if they get any other error.
func (q *request) recallAbsence(commit string, lookup gate.Lookup) (gate.Result, bool) {
	r, ok := lookup(responses.Key{Method: http.MethodGet, URL: q.revisionURL(commit)})
	var info repositoryInfo
	if !ok || r.Status != http.StatusOK || json.Unmarshal(r.Body, &info) != nil || len(info.Files) == 0 || len(info.Files) >= maxListedFiles {
		return gate.Result{}, false
	}
	for _, f := range info.Files {
		if f.Path == q.resource.path {
			return gate.Result{}, false
		}
	}
	r.Response = responses.Response{Status: http.StatusNotFound, Time: r.Time, Body: []byte("Entry not found"), Header: http.Header{
		"X-Error-Code": {"EntryNotFound"}, "X-Error-Message": {"Entry not found"}, "X-Repo-Commit": {commit},
	}}
	return r, true
}

// maxListedFiles is the number of files from which the hub may have truncated a repository's
// listing.
const maxListedFiles = 50_000
