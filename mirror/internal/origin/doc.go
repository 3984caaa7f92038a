// Package origin is the mirror's HTTP client for registries, model hubs and file servers.
//
// It exchanges credentials for tokens, keeps credentials from following redirects, applies each
// registry's TLS and upstream settings, fails fast while a host is unreachable, and resumes
// interrupted downloads. It stores nothing and makes no access decisions.
//
// A silent origin counts as down after 25 s for most clients, 10 s for pip and Poetry, and 7 s for
// Hugging Face's Python client. Later requests wait only 3 s, until it responds again. Requests
// have the client's User-Agent, with tapestry-mirror added.
package origin

import logging "github.com/ipfs/go-log/v2"

var logger = logging.Logger("tapestry/mirror")
