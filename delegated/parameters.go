package delegated

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry"
)

// lookupParameters are the query parameters of all lookups below /tapestry/v1.
const lookupParameters = "app zone local limit paths"

// allParameters are the query parameters that some route heeds. Others are ignored everywhere.
var allParameters = strings.Fields(lookupParameters + " within incomplete from allow-empty filter-addrs filter-protocols")

// heeded has the query parameters of each route that has any. Lookups other than watches always
// report an incomplete result.
var heeded = map[string]string{
	"/routing/v1/":                                     "filter-addrs filter-protocols",
	"GET /tapestry/v1/objects/{object}":                lookupParameters + " within incomplete",
	"GET /tapestry/v1/objects/{object}/watch":          lookupParameters + " incomplete",
	"POST /tapestry/v1/objects/locate":                 lookupParameters + " within incomplete",
	nearestPattern:                                     lookupParameters + " within",
	"POST /tapestry/v1/objects":                        "app paths",
	"POST /tapestry/v1/objects/withdraw":               "app paths",
	"GET /tapestry/v1/stores/{name}/objects":           "from limit",
	"POST /tapestry/v1/stores/{name}/objects":          "paths",
	"POST /tapestry/v1/stores/{name}/objects/withdraw": "paths",
	replacePattern:                                     "paths allow-empty",
}

// checkRoute rejects a request that would otherwise get a misleading response: 404 for a path that
// mux does not have, which clients take for an absent object, or a result that ignores a parameter.
// pattern is that of the request's route, or empty.
func checkRoute(mux *http.ServeMux, pattern string, r *http.Request) error {
	if pattern == "" {
		other := r.WithContext(r.Context())
		for _, other.Method = range standardMethods {
			if _, pattern := mux.Handler(other); pattern != "" {
				return nil // The status is 405.
			}
		}
		return fmt.Errorf("%w: %.200s is not a route of this API; see docs/guides/stores.md#the-http-api for those below /routing/v1/ and /tapestry/v1/", errRequest, r.URL.Path)
	}
	if pattern == pathsPattern || r.URL.RawQuery == "" { // The query of a path is for its origin.
		return nil
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	fields := "&" + strings.ReplaceAll(r.URL.RawQuery, ";", "&")
	isLost := func(name string) bool { return strings.Count(fields, "&"+name+"=") > len(query[name]) }
	if err != nil && slices.ContainsFunc(allParameters, isLost) {
		return fmt.Errorf("%w: query: %w", errRequest, err)
	}
	if pattern == "/routing/v1/" && appOf(query) == tapestry.ProvidersApp {
		query.Del("app")
	}
	for _, name := range allParameters {
		if query.Has(name) && !slices.Contains(strings.Fields(heeded[pattern]), name) {
			return fmt.Errorf("%w: %s: this route does not take that query parameter; it takes: %s", errRequest, name, cmp.Or(heeded[pattern], "none"))
		}
	}
	return nil
}

// appIn returns the application of a request whose body has named inBody, or none.
func appIn(query url.Values, inBody tapestry.AppID) (tapestry.AppID, error) {
	app := appOf(query)
	if inBody != "" && query.Has("app") && inBody != app {
		return "", fmt.Errorf("%w: app: the URL has %q, but the body %q; omit one", errRequest, app, inBody)
	}
	return cmp.Or(inBody, app), nil
}

// boolIn returns the value of a boolean query parameter, which is false by default.
func boolIn(query url.Values, name string) (bool, error) {
	text := query.Get(name)
	value, err := strconv.ParseBool(cmp.Or(text, "false"))
	if err != nil {
		return false, fmt.Errorf("%w: %s: %q: want true or false", errRequest, name, text)
	}
	return value, nil
}

// badRequest marks err as the client's mistake.
func badRequest(err error) error { return fmt.Errorf("%w: %w", errRequest, err) }
