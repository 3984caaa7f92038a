package delegated

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

const (
	maxProviders   = 1000 // signed records in one request; one record cannot hold as many CIDs
	maxFilters     = 64   // names in filter-addrs or filter-protocols, which apply to every record
	maxErrorText   = 1024 // characters of an error message, which may quote the request
	maxCompressors = 32   // concurrent compressed responses; each needs up to a megabyte
)

// readJSON decodes the body of r, whose lists may have up to width elements.
func readJSON[Q any](r *http.Request, q *Q, width int, strict bool) error {
	limits := input.JSONLimits{Bytes: maxBody, Token: input.MaxIdentifier, Width: width, Values: 2 * width}
	err := limits.Decode(r.Body, q, strict)
	if err == nil {
		return nil
	}
	// Many clients read the response only after they have sent the whole body.
	if _, readErr := io.Copy(io.Discard, r.Body); readErr != nil {
		err = readErr
	}
	return badRequest(err)
}

// withURLLimits rejects the identifiers and filters that would be expensive for boxo's server.
func withURLLimits(boxo http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := checkURL(r); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		boxo.ServeHTTP(w, r)
	})
}

func checkURL(r *http.Request) error {
	query := r.URL.Query()
	for _, name := range []string{"filter-addrs", "filter-protocols"} {
		if n := strings.Count(query.Get(name), ",") + 1; n > maxFilters {
			return fmt.Errorf("%s: %d names, at most %d allowed", name, n, maxFilters)
		}
	}
	if id := cmp.Or(r.PathValue("peer"), r.PathValue("name")); id != "" {
		return input.CheckPeerID(id)
	}
	return input.CheckIdentifier(cmp.Or(r.PathValue("cid"), r.PathValue("key")))
}

// withOverflow passes up to limit concurrent requests to h, and the others to overflow.
func withOverflow(h http.Handler, limit int, overflow http.Handler) http.Handler {
	slots := make(chan struct{}, limit)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			h.ServeHTTP(w, r)
		default:
			overflow.ServeHTTP(w, r)
		}
	})
}

// writeText is like http.Error, but truncates the message.
func writeText(w http.ResponseWriter, message string, status int) {
	http.Error(w, fmt.Sprintf("%.*s", maxErrorText, message), status)
}
