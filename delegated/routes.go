package delegated

import (
	"fmt"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/ipfs/boxo/routing/http/server"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tapestry-dolr/tapestry"
)

// Media types for a list of records: one JSON document, or a stream of newline-delimited JSON.
const (
	typeJSON   = "application/json"
	typeNDJSON = "application/x-ndjson"
)

// routingV1 returns the handler for Delegated Routing V1. It wraps boxo's server, and corrects that
// server's deviations from the specification.
func routingV1(n *tapestry.Node, metered meter) http.Handler {
	boxo := server.Handler(newRouter(n),
		server.WithRecordsLimit(MaxRecords), server.WithStreamingRecordsLimit(MaxStreamed),
		server.WithRoutingTimeout(routingTimeout), server.WithPrometheusRegistry(prometheus.NewRegistry()))
	boxo = withURLLimits(boxo)
	records, names, provider := asJSON(withResultInfo(boxo, http.StatusUnprocessableEntity)), withResultInfo(boxo, http.StatusBadRequest), provide(n)
	mux := http.NewServeMux()
	// label is the handler label in boxo's metrics.
	handle := func(path, label string, h http.Handler, methods ...string) {
		mux.Handle(path, metered.measure(label, withMethods(h, methods)))
	}
	handle("/routing/v1/providers/{cid}", "/routing/v1/providers/{cid}", records, http.MethodGet)
	handle("/routing/v1/peers/{peer}", "/routing/v1/peers/{peer-id}", records, http.MethodGet)
	handle("/routing/v1/dht/closest/peers/{key}", "/routing/v1/dht/closest/peers/{key}", records, http.MethodGet)
	handle("/routing/v1/ipns/{name}", "/routing/v1/ipns/{cid}", names, http.MethodGet, http.MethodPut)
	handle("/routing/v1/providers", "/routing/v1/providers/", provider, http.MethodPut)
	handle("/routing/v1/providers/{$}", "/routing/v1/providers/", provider, http.MethodPut)
	handle("/routing/v1/peers", "/routing/v1/peers/", nil) // the specification's PUT is not implemented
	handle("/routing/v1/peers/{$}", "/routing/v1/peers/", nil)
	mux.HandleFunc("/routing/v1/", func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, fmt.Sprintf("%.200s is not a path of Delegated Routing V1", r.URL.Path), http.StatusBadRequest)
	})
	return anyOrigin(mux)
}

// withMethods passes the requests with one of the given methods to h, treating HEAD as GET. An
// unsupported method gets status 501 rather than 405, as the specification requires.
func withMethods(h http.Handler, methods []string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := r.Method
		if method == http.MethodHead {
			method = http.MethodGet
		}
		if !slices.Contains(methods, method) {
			http.Error(w, fmt.Sprintf("%s %.200s is not supported", r.Method, r.URL.Path), http.StatusNotImplemented)
			return
		}
		if method != r.Method {
			r = r.Clone(r.Context())
			r.Method = method
		}
		h.ServeHTTP(w, r)
	})
}

// asJSON rewrites the Accept header to JSON unless the client accepts NDJSON. Otherwise boxo's
// server would reject clients that list only other media types.
func asJSON(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		accept := typeJSON
		if prefersStream(r.Header) {
			accept = typeNDJSON
		}
		r = r.Clone(r.Context())
		r.Header.Set("Accept", accept)
		h.ServeHTTP(w, r)
	})
}

// prefersStream reports whether the client lists NDJSON, with a quality above 0 and no lower than
// that of JSON.
func prefersStream(header http.Header) bool {
	quality := map[string]float64{}
	for entry := range strings.SplitSeq(strings.Join(header.Values("Accept"), ","), ",") {
		mediaType, params, _ := mime.ParseMediaType(entry) // It returns the type despite invalid parameters.
		q, err := strconv.ParseFloat(params["q"], 64)
		if err != nil {
			q = 1
		}
		quality[mediaType] = q
	}
	return quality[typeNDJSON] > 0 && quality[typeNDJSON] >= quality[typeJSON]
}

// anyOrigin adds the CORS headers of the specification, which allow any origin. They are set on
// every response, so that caches can share responses between origins.
func anyOrigin(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		allowAnyOrigin(header)
		if r.Method == http.MethodOptions {
			header.Set("Access-Control-Allow-Headers", "*")
			header.Set("Access-Control-Max-Age", "86400")
			w.WriteHeader(http.StatusNoContent)
			return
		}
		h.ServeHTTP(w, r)
	})
}

func allowAnyOrigin(header http.Header) {
	header.Set("Access-Control-Allow-Origin", "*")
	header.Set("Access-Control-Allow-Methods", "GET, PUT, OPTIONS")
	header.Set("Access-Control-Expose-Headers", "Etag, Retry-After, "+headerIncomplete)
}
