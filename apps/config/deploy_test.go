package config

import (
	"bytes"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
)

// statefulSet is the part of a StatefulSet that the tests read.
type statefulSet struct {
	Kind string
	Spec struct {
		Template struct {
			Spec struct {
				TerminationGracePeriodSeconds int `yaml:"terminationGracePeriodSeconds"`
				Containers                    []struct {
					Env   []struct{ Name, Value string }
					Ports []struct {
						Name          string
						ContainerPort string `yaml:"containerPort"`
					}
					StartupProbe   probe `yaml:"startupProbe"`
					LivenessProbe  probe `yaml:"livenessProbe"`
					ReadinessProbe probe `yaml:"readinessProbe"`
				}
			}
		}
	}
}

type probe struct {
	HTTPGet struct{ Path, Port string } `yaml:"httpGet"`
}

// readSet returns the StatefulSet of a manifest.
func readSet(t *testing.T, manifest []byte) statefulSet {
	t.Helper()
	for d := yaml.NewDecoder(bytes.NewReader(manifest)); ; {
		var s statefulSet
		if err := d.Decode(&s); errors.Is(err, io.EOF) {
			t.Fatal("manifest has no StatefulSet")
		} else if err != nil {
			t.Fatalf("%v in:\n%s", err, manifest)
		}
		if s.Kind == "StatefulSet" {
			return s
		}
	}
}

// The manifest's settings are valid, and consistent with its probes and grace period.
func TestKubernetesManifest(t *testing.T) {
	manifest, err := os.ReadFile("../../deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	pod := readSet(t, manifest).Spec.Template.Spec
	c := pod.Containers[0]
	var environ []string
	for _, e := range c.Env {
		environ = append(environ, e.Name+"="+e.Value)
		if e.Name == "GOMEMLIMIT" {
			t.Error("GOMEMLIMIT overrides the daemon's default of 90 % of the container's limit")
		}
	}
	cfg, err := Load(Sources{Environ: environ, Home: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	const drained = 2 * time.Second
	if grace := time.Duration(pod.TerminationGracePeriodSeconds) * time.Second; cfg.Delay() < 3*time.Second || grace < cfg.Delay()+drained+cfg.LeaveTimeout+5*time.Second {
		t.Errorf("grace period %v is too short for leave delay %v and leave timeout %v", grace, cfg.Delay(), cfg.LeaveTimeout)
	}
	ports := map[string]string{}
	for _, p := range c.Ports {
		ports[p.Name] = ":" + p.ContainerPort
	}
	for path, p := range map[string]probe{"/livez": c.LivenessProbe, "/readyz": c.ReadinessProbe} {
		if p.HTTPGet.Path != path || ports[p.HTTPGet.Port] != cfg.Health || cfg.Health == "" {
			t.Errorf("probe requests %s on port %s; health listener is %q", p.HTTPGet.Path, ports[p.HTTPGet.Port], cfg.Health)
		}
	}
	if ports["http"] != cfg.HTTP || cfg.HTTPClientConnections != 0 {
		t.Errorf("HTTP listener %s, container port %s, per-client connection limit %d", cfg.HTTP, ports["http"], cfg.HTTPClientConnections)
	}
}

// systemd gives a stopped daemon enough time to leave the overlay.
func TestSystemdUnit(t *testing.T) {
	for _, name := range []string{"tapestry.service", "tapestry-user.service"} {
		t.Run(name, func(t *testing.T) { checkUnit(t, "../../deploy/"+name) })
	}
}

func checkUnit(t *testing.T, path string) {
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	set := map[string]string{}
	for line := range strings.Lines(string(b)) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(key, "#") {
			set[key] = value
		}
	}
	cfg, err := Load(Sources{Home: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	if stop, err := time.ParseDuration(set["TimeoutStopSec"]); err != nil || stop < defaultLeaveDelay+cfg.LeaveTimeout+5*time.Second {
		t.Errorf("TimeoutStopSec %v, %v", stop, err)
	}
	if !strings.HasSuffix(set["ExecReload"], "tapestry reload") {
		t.Errorf("ExecReload=%s does not wait for the result", set["ExecReload"])
	}
}
