// Package origin is the mirror's HTTP client for registries, model hubs and file servers.
//
// It exchanges credentials for tokens, keeps credentials from following redirects, applies each
// registry's TLS and upstream settings, fails fast while a host is unreachable, and resumes
// interrupted downloads. It stores nothing and makes no access decisions.
package origin

import logging "github.com/ipfs/go-log/v2"

var logger = logging.Logger("tapestry/mirror")
