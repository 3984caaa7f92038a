package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"text/template"
	"time"

	"go.yaml.in/yaml/v3"
)

// statefulSet is the part of a StatefulSet or DaemonSet that the tests read.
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

// readSet reads the part of a manifest that has the pods.
func readSet(t *testing.T, manifest []byte, kind string) statefulSet {
	t.Helper()
	for d := yaml.NewDecoder(bytes.NewReader(manifest)); ; {
		var s statefulSet
		if err := d.Decode(&s); errors.Is(err, io.EOF) {
			t.Fatalf("there is no %s", kind)
		} else if err != nil {
			t.Fatalf("%v in:\n%s", err, manifest)
		}
		if s.Kind == kind {
			return s
		}
	}
}

// The settings in the chart of the mirror are valid, whatever its values. Helm has more functions
// than the test, but renders the same templates.
func TestTheChartOfTheMirror(t *testing.T) {
	chart := template.Must(template.New("mirror.yaml").Funcs(template.FuncMap{
		"quote": func(v any) string { return fmt.Sprintf("%q", fmt.Sprint(v)) },
		"join": func(by string, all []any) string {
			var texts []string
			for _, v := range all {
				texts = append(texts, fmt.Sprint(v))
			}
			return strings.Join(texts, by)
		},
	}).ParseFiles("../../../deploy/charts/mirror/templates/mirror.yaml"))
	defaults, err := os.ReadFile("../../../deploy/charts/mirror/values.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, more := range []string{"", "zone: eu/a\norigins: [docker.io, quay.io]\nport: 6000\n"} {
		values := map[string]any{}
		if err := errors.Join(yaml.Unmarshal(defaults, &values), yaml.Unmarshal([]byte(more), &values)); err != nil {
			t.Fatal(err)
		}
		values["maxBytes"] = float64(values["maxBytes"].(int)) // as Helm reads numbers
		var text bytes.Buffer
		if err := chart.Execute(&text, map[string]any{"Values": values, "Release": map[string]any{"Name": "mirror"}}); err != nil {
			t.Fatal(err)
		}
		c := readSet(t, text.Bytes(), "DaemonSet").Spec.Template.Spec.Containers[0]
		var environ []string
		for _, e := range c.Env {
			environ = append(environ, e.Name+"="+strings.NewReplacer("$(REGION)", "", "$(AREA)", "").Replace(e.Value)) // nodes without labels
		}
		cfg, err := Load(Sources{Environ: environ, Home: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		if cfg.Mirror == "" || cfg.MirrorMaxBytes != 20<<30 || len(cfg.MirrorShare) != 1 || more == "" && (cfg.Zone != "" || len(cfg.MirrorOrigin) > 0) {
			t.Errorf("%+v", cfg)
		}
		if more != "" && (cfg.Zone != "eu/a" || len(cfg.MirrorOrigin) != 2 || cfg.Mirror != "127.0.0.1:6000") {
			t.Errorf("with other values %+v", cfg)
		}
	}
}

// The settings in the manifest are valid, and match its probes and times.
func TestTheManifestOfKubernetes(t *testing.T) {
	manifest, err := os.ReadFile("../../../deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	pod := readSet(t, manifest, "StatefulSet").Spec.Template.Spec
	c := pod.Containers[0]
	var environ []string
	for _, e := range c.Env {
		environ = append(environ, e.Name+"="+e.Value)
		if e.Name == "GOMEMLIMIT" {
			t.Error("GOMEMLIMIT keeps the daemon from taking 90 % of the container's limit")
		}
	}
	cfg, err := Load(Sources{Environ: environ, Home: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	const drained = 2 * time.Second
	if grace := time.Duration(pod.TerminationGracePeriodSeconds) * time.Second; cfg.Delay() < 3*time.Second || grace < cfg.Delay()+drained+cfg.LeaveTimeout+5*time.Second {
		t.Errorf("it is killed after %v, with a delay of %v and %v to leave", grace, cfg.Delay(), cfg.LeaveTimeout)
	}
	ports := map[string]string{}
	for _, p := range c.Ports {
		ports[p.Name] = ":" + p.ContainerPort
	}
	for path, p := range map[string]probe{"/livez": c.LivenessProbe, "/readyz": c.ReadinessProbe} {
		if p.HTTPGet.Path != path || ports[p.HTTPGet.Port] != cfg.Health || cfg.Health == "" {
			t.Errorf("a probe asks %s of %s; health is at %q", p.HTTPGet.Path, ports[p.HTTPGet.Port], cfg.Health)
		}
	}
	if ports["http"] != cfg.HTTP || cfg.HTTPClientConnections != 0 {
		t.Errorf("http at %s, port %s; %d connections of one address", cfg.HTTP, ports["http"], cfg.HTTPClientConnections)
	}
}

// systemd gives a stopped daemon enough time to leave the overlay.
func TestTheUnitOfSystemd(t *testing.T) {
	b, err := os.ReadFile("../../../deploy/tapestry.service")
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
