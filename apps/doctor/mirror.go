package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/containers"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// Runtime holds the readings of a container runtime's configuration.
type Runtime struct {
	containers.Report
	Name    string
	Address string // the address of the daemon's mirror that the configuration was compared with
	Err     error  // why the configuration could not be read
}

// mirror checks that the host's container runtimes pull through the daemon's mirror.
func mirror(d Daemon, runtimes []Runtime) (all []Finding) {
	const check = "mirror"
	if d.MirrorAddress == "" {
		for _, r := range runtimes {
			if len(r.Mirrors) > 0 {
				text := fmt.Sprintf("%s is configured for a mirror at %s, but this daemon reports none", r.Name, r.Mirrors[0])
				all = append(all, finding(check, Warning, text, "tapestry daemon --mirror "+r.Mirrors[0]))
			}
		}
		return all
	}
	for _, r := range runtimes {
		if r.Present || len(r.Mirrors) > 0 {
			all = append(all, containerRuntime(r)...)
		}
	}
	if len(all) == 0 {
		all = []Finding{finding(check, OK, "listens on "+d.MirrorAddress+"; no container runtime was found")}
	} else if len(d.MirrorOrigins) > 0 {
		text := "registries other than " + strings.Join(d.MirrorOrigins, ", ") + " bypass the mirror, because of --mirror-origin"
		all = append(all, finding(check, Warning, text))
	}
	return all
}

// MirrorConditions returns the problems in a mirror's status.
func MirrorConditions(s control.MirrorStatus) (all []tapestry.Condition) {
	if s.MissingBytes > 0 {
		all = append(all, health.Condition{
			Kind: "mirror_disk_low", Severity: health.Warning, Fix: "free up space, or lower --mirror-min-free",
			Text: "the mirror caches nothing, because the disk has less free space than --mirror-min-free",
		})
	}
	for _, o := range s.Unreachable {
		all = append(all, health.Condition{
			Kind: "mirror_origin_unreachable", Subject: o.Host, Severity: health.Warning, Since: o.Since, Fix: originFix(o, s.Upstreams),
			Text: fmt.Sprintf("cannot reach %s, so the mirror serves only what is cached: %s", o.Host, o.Error),
		})
	}
	return all
}

// originFix returns the advice for o. The settings for an upstream belong to the registries that it
// replaces.
func originFix(o control.UnreachableOrigin, upstreams map[string]string) string {
	lacksCA := strings.Contains(o.Error, "unknown authority")
	lacksTLS := strings.Contains(o.Error, "HTTP response to HTTPS client") || strings.Contains(o.Error, "does not look like a TLS handshake")
	if !lacksCA && !lacksTLS {
		return "check the network, DNS and proxy; this ends with the next successful pull"
	}
	var entries []string
	for _, registry := range slices.Sorted(maps.Keys(upstreams)) {
		switch u, err := url.Parse(upstreams[registry]); {
		case err != nil || u.Host != o.Host:
		case lacksCA:
			entries = append(entries, fmt.Sprintf("%q: {upstream: %q, ca: FILE}", registry, u))
		default:
			u.Scheme = "http"
			entries = append(entries, fmt.Sprintf("%q: {upstream: %q}", registry, u))
		}
	}
	own := fmt.Sprintf("%q: {plain_http: true}", o.Host)
	if lacksCA {
		own = fmt.Sprintf("%q: {ca: FILE}", o.Host)
	}
	return "in config.yaml: mirror_registries: {" + cmp.Or(strings.Join(entries, ", "), own) + "}"
}

func containerRuntime(r Runtime) (all []Finding) {
	const check = "mirror"
	install := fmt.Sprintf("sudo tapestry mirror install %s --at %s", r.Name, r.Address)
	switch {
	case r.Err != nil:
		return []Finding{finding(check, Unknown, fmt.Sprintf("%s: %v", r.Name, r.Err))}
	case len(r.Mirrors) == 0: // possibly intended: the host may have several runtimes
		return []Finding{finding(check, Warning, r.Name+" is not configured to use the mirror", install)}
	case !slices.Contains(r.Mirrors, r.Address):
		text := fmt.Sprintf("%s is configured for a mirror at %s, but the mirror is at %s", r.Name, r.Mirrors[0], r.Address)
		return []Finding{finding(check, Wrong, text, install)}
	case r.Problem != nil:
		all = append(all, finding(check, Wrong, r.Problem.Text, r.Problem.Fix...))
	default:
		all = append(all, finding(check, OK, r.Name+" pulls through "+r.Address))
	}
	for _, b := range r.Bypassed {
		all = append(all, finding(check, Warning, fmt.Sprintf("%s bypasses it for %v", r.Name, b)))
	}
	for _, note := range r.Notes {
		all = append(all, finding(check, Warning, note))
	}
	return all
}
