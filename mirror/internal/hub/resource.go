package hub

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"
)

// resource is something in a revision of a repository, whichever way a client spells its URL.
type resource struct {
	kind     string // models, datasets or spaces
	name     string
	verb     string // resolve, revision, tree or paths-info
	revision string // unescaped
	path     string // unescaped; empty for the root
	query    string // of an API request
}

var (
	filePath   = regexp.MustCompile(`^/(?:(datasets|spaces)/)?([^/]+(?:/[^/]+)??)/(resolve)/([^/]+)/(.+)$`)
	cachePath  = regexp.MustCompile(`^/api/resolve-cache/(models|datasets|spaces)/([^/]+/[^/]+)/()([^/]+)/(.+)$`)
	apiPath    = regexp.MustCompile(`^/api/(models|datasets|spaces)/([^/]+(?:/[^/]+)??)(?:/(revision|tree|paths-info)/([^/]+)(?:/(.*))?)?$`)
	commitForm = regexp.MustCompile(`^[0-9a-f]{40}$`)
)

// parseResource parses an escaped path.
func parseResource(path, query string) (r resource, ok bool) {
	m, verb := cachePath.FindStringSubmatch(path), "resolve"
	if m == nil && !strings.HasPrefix(path, "/api/") {
		m = filePath.FindStringSubmatch(path)
	} else if m == nil {
		m, verb = apiPath.FindStringSubmatch(path), "revision"
	}
	if m == nil {
		return r, false
	}
	r = resource{kind: cmp.Or(m[1], "models"), name: m[2], verb: cmp.Or(m[3], verb)}
	if r.verb != "resolve" {
		r.query = query
	}
	var err1, err2 error
	r.revision, err1 = url.PathUnescape(cmp.Or(m[4], "main"))
	r.path, err2 = url.PathUnescape(m[5])
	if err1 != nil || err2 != nil {
		return resource{}, false
	}
	return r, true
}

// scope returns the unit of access control. A gated repository shows its listings to everyone, but
// not its files.
func (r resource) scope() string {
	if r.verb == "resolve" {
		return r.kind + "/" + r.name
	}
	return "api/" + r.kind + "/" + r.name
}

// target returns the canonical path and query of r.
func (r resource) target() string {
	rest := "/" + r.name + "/" + r.verb + "/" + url.PathEscape(r.revision)
	if r.path != "" {
		rest += "/" + (&url.URL{Path: r.path}).EscapedPath()
	}
	switch {
	case r.verb == "resolve" && r.kind == "models":
		return rest
	case r.verb == "resolve":
		return "/" + r.kind + rest
	case r.query != "":
		rest += "?" + r.query
	}
	return "/api/" + r.kind + rest
}

func (r resource) at(revision string) resource {
	r.revision = revision
	return r
}
