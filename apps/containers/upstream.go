package containers

import (
	"fmt"
	"net/url"
	"strings"
)

// A runtime may already pull a registry through another server, such as a company's cache. The
// mirror goes in front of it only if the mirror pulls from that server too. Podman needs no such
// check, because it tells the mirror which server to use.

// parseEndpoint parses a registry's endpoint, whose scheme is optional. The result has no password.
func parseEndpoint(endpoint string) url.URL {
	if !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return url.URL{Opaque: "an invalid URL"}
	}
	return url.URL{Scheme: u.Scheme, Host: u.Host, Path: strings.TrimRight(u.Path, "/")}
}

// sameSource reports whether two endpoints have the same host and prefix of repository names.
func sameSource(a, b string) bool {
	name := func(endpoint string) string {
		u := parseEndpoint(endpoint)
		return canonicalHost(u.Host) + "/" + strings.TrimPrefix(strings.TrimPrefix(u.Path+"/", "/"), "v2/")
	}
	return name(a) == name(b)
}

// skippedServer returns the first of a registry's endpoints, other than the mirror, if pulls
// through the mirror would not reach it.
func (o Options) skippedServer(registry string, endpoints []string) (server url.URL, ok bool) {
	endpoints = withoutMirror(endpoints, o.Mirror)
	if len(endpoints) == 0 || sameSource(endpoints[0], registry) {
		return server, false
	}
	for host, upstream := range o.Upstreams {
		if host != otherRegistries && canonicalHost(host) == canonicalHost(registry) && sameSource(endpoints[0], upstream) {
			return server, false
		}
	}
	return parseEndpoint(endpoints[0]), true
}

// upstreamAdvice says how to make the mirror pull a registry from server.
func upstreamAdvice(registry string, server url.URL) string {
	if server.Host == "" || (server.Path != "" && !strings.HasPrefix(server.Path+"/", "/v2/")) {
		return "the mirror supports only upstreams whose API is at /v2"
	}
	prefix := ""
	if registry == otherRegistries {
		prefix, registry = "give each REGISTRY to mirror a copy of these settings, ", "REGISTRY"
	}
	return fmt.Sprintf("%sset mirror_registries: {%q: {upstream: %q}} for the daemon, and install with --upstream %[2]s=%[3]s",
		prefix, registry, server.String())
}

// upstreamObstacle returns the reason not to put the mirror before the endpoints that file lists
// for a registry, if there is one.
func (o Options) upstreamObstacle(file, registry string, endpoints []string) string {
	server, ok := o.skippedServer(registry, endpoints)
	if !ok {
		return ""
	}
	return fmt.Sprintf("%s replaces the registry with %s, which the mirror would skip; %s", file, &server, upstreamAdvice(registry, server))
}

// noteSkipped adds a note if the mirror is in front of a server that it does not pull from.
func (o Options) noteSkipped(r *Report, registry string, endpoints []string) {
	if server, ok := o.skippedServer(registry, endpoints); ok {
		r.note("%v", Bypass{registry, fmt.Sprintf("pulls skip %s unless it is the mirror's upstream; %s", &server, upstreamAdvice(registry, server))})
		r.Skipped = append(r.Skipped, r.Notes[len(r.Notes)-1])
	}
}

// checkUpstreams validates o.Upstreams.
func (o Options) checkUpstreams() error {
	for registry, upstream := range o.Upstreams {
		if registry == "" || strings.ContainsAny(registry, "*/") || parseEndpoint(upstream).Host == "" {
			return fmt.Errorf("upstream of %q: %w", registry, ErrUpstream)
		}
	}
	return nil
}
