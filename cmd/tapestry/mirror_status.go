package main

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/containers"
	"github.com/tapestry-dolr/tapestry/apps/control"
)

// addRuntimeBypasses adds the registries that this host's runtimes do not pull through the mirror.
// The command reads their configuration, because the daemon may not be allowed to. isUsed reports
// whether any runtime is configured for the mirror.
func addRuntimeBypasses(s *control.MirrorStatus, o containers.Options) (isUsed bool) {
	o.Upstreams = s.Upstreams
	if len(o.HostsDirs) == 0 && o.Root == "/" && o.ContainerdConfig == "" {
		o.HostsDirs = mountedHostsDirs()
	}
	for _, r := range inspectRuntimes(o, strings.TrimPrefix(s.URL, "http://")) {
		add := func(registry, reason string) {
			s.Bypassed = append(s.Bypassed, control.MirrorBypass{Runtime: r.Name, Registry: registry, Reason: reason})
		}
		switch {
		case r.Err != nil:
			add("*", fmt.Sprintf("unknown, because its configuration cannot be read: %v", r.Err))
		case len(r.Mirrors) == 0 && (!r.Present || isPackageCache(s)):
		case !slices.Contains(r.Mirrors, r.Address):
			add("*", fmt.Sprintf("it is not configured for this mirror; run \"tapestry mirror install %s --at %s\"", r.Name, r.Address))
		default:
			isUsed = true
			if r.Problem != nil {
				add("*", "its configuration has a fault; run \"tapestry doctor\"")
			}
			s.SkippedCaches = append(s.SkippedCaches, r.Skipped...)
			for _, b := range r.Bypassed {
				add(b.Registry, b.Reason)
			}
		}
	}
	return isUsed
}

// isOriginLimit reports whether b only repeats --mirror-origin, which is no news to a host that
// pulls no images through the mirror.
func isOriginLimit(b control.MirrorBypass) bool { return b.Runtime == "" && b.Registry == "*" }

// isPackageCache reports whether --mirror-origin is set, and allows no known registry. Only its
// upstream tells a company's registry from a package server.
func isPackageCache(s *control.MirrorStatus) bool {
	i := slices.IndexFunc(s.Bypassed, isOriginLimit)
	if i < 0 || len(s.Upstreams) > 0 {
		return false
	}
	origins := strings.TrimPrefix(s.Bypassed[i].Reason, "--mirror-origin allows only ")
	for pattern := range strings.SplitSeq(origins, ", ") {
		for _, registry := range containers.PublicRegistries {
			if allowed, _ := path.Match(pattern, registry); allowed {
				return false
			}
		}
	}
	return true
}

// mountedHostsDirs returns containerd's hosts directories if they are all that is visible of it, as
// in a pod.
func mountedHostsDirs() []string {
	missing := func(name string) bool {
		_, err := os.Stat(name)
		return err != nil
	}
	dirs := []string{"/etc/containerd/certs.d", "/etc/docker/certs.d"}
	if _, err := exec.LookPath("containerd"); err == nil || !missing("/etc/containerd/config.toml") || missing(dirs[0]) {
		return nil
	}
	return slices.DeleteFunc(dirs, missing)
}

func bypassText(b control.MirrorBypass) string {
	if b.Runtime == "" {
		return b.Registry + ": " + b.Reason
	}
	return fmt.Sprintf("%s in %s: %s", b.Registry, b.Runtime, b.Reason)
}
