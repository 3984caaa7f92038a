package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/pullers"
)

// Runtime holds the readings of a container runtime's configuration.
type Runtime struct {
	pullers.Report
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
				all = append(all, Finding{check, Warning, text, []string{"tapestry daemon --mirror " + r.Mirrors[0]}})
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
		all = []Finding{{Check: check, State: OK, Text: "listens on " + d.MirrorAddress + "; no container runtime was found"}}
	} else if len(d.MirrorOrigins) > 0 {
		text := "registries other than " + strings.Join(d.MirrorOrigins, ", ") + " bypass the mirror, because of --mirror-origin"
		all = append(all, Finding{Check: check, State: Warning, Text: text})
	}
	if status := d.Status.Mirror; status != nil {
		if status.MissingBytes > 0 {
			all = append(all, Finding{Check: check, State: Warning, Text: "caches nothing, because the disk has less free space than --mirror-min-free"})
		}
		for _, o := range status.Unreachable {
			all = append(all, unreachableOrigin(o))
		}
	}
	return all
}

func unreachableOrigin(o control.UnreachableOrigin) Finding {
	f := Finding{Check: "mirror", State: Warning, Text: fmt.Sprintf("cannot reach %s, so it serves only what is cached: %s", o.Host, o.Error)}
	switch {
	case strings.Contains(o.Error, "unknown authority"):
		f.Fix = []string{fmt.Sprintf("in config.yaml: mirror_registries: {%q: {ca: FILE}}", o.Host)}
	case strings.Contains(o.Error, "HTTP response to HTTPS client"), strings.Contains(o.Error, "does not look like a TLS handshake"):
		f.Fix = []string{fmt.Sprintf("in config.yaml: mirror_registries: {%q: {plain_http: true}}", o.Host)}
	}
	return f
}

func containerRuntime(r Runtime) (all []Finding) {
	const check = "mirror"
	install := []string{fmt.Sprintf("sudo tapestry mirror install %s --at %s", r.Name, r.Address)}
	switch {
	case r.Err != nil:
		return []Finding{{Check: check, State: Unknown, Text: fmt.Sprintf("%s: %v", r.Name, r.Err)}}
	case len(r.Mirrors) == 0: // possibly intended: the host may have several runtimes
		return []Finding{{check, Warning, r.Name + " is not configured to use the mirror", install}}
	case !slices.Contains(r.Mirrors, r.Address):
		text := fmt.Sprintf("%s is configured for a mirror at %s, but the mirror is at %s", r.Name, r.Mirrors[0], r.Address)
		return []Finding{{check, Wrong, text, install}}
	case r.Problem != nil:
		all = append(all, Finding{check, Wrong, r.Problem.Text, r.Problem.Fix})
	default:
		all = append(all, Finding{Check: check, State: OK, Text: r.Name + " pulls through " + r.Address})
	}
	for _, b := range r.Bypassed {
		all = append(all, Finding{Check: check, State: Warning, Text: fmt.Sprintf("%s bypasses it for %v", r.Name, b)})
	}
	for _, note := range r.Notes {
		all = append(all, Finding{Check: check, State: Warning, Text: note})
	}
	return all
}
