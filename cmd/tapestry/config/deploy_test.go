package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"reflect"
	"regexp"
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

// readSet returns the workload of the given kind from a manifest.
func readSet(t *testing.T, manifest []byte, kind string) statefulSet {
	t.Helper()
	for d := yaml.NewDecoder(bytes.NewReader(manifest)); ; {
		var s statefulSet
		if err := d.Decode(&s); errors.Is(err, io.EOF) {
			t.Fatalf("manifest has no %s", kind)
		} else if err != nil {
			t.Fatalf("%v in:\n%s", err, manifest)
		}
		if s.Kind == kind {
			return s
		}
	}
}

// helmFuncs stands in for the Helm functions that the chart uses. interop/helm/run tests the chart
// with Helm itself.
var helmFuncs = template.FuncMap{
	"quote":      func(v any) string { return fmt.Sprintf("%q", fmt.Sprint(v)) },
	"toString":   func(v any) string { return fmt.Sprint(v) },
	"kindIs":     func(kind string, v any) bool { return reflect.ValueOf(v).Kind().String() == kind },
	"regexMatch": regexp.MatchString,
	"fail":       func(message string) (string, error) { return "", errors.New(message) },
	"join": func(separator string, list []any) string {
		var texts []string
		for _, v := range list {
			texts = append(texts, fmt.Sprint(v))
		}
		return strings.Join(texts, separator)
	},
}

// chartConfig renders the mirror's chart with the given overrides of its values, and returns the
// configuration that the daemon loads from the pod's environment. The error is that of rendering.
func chartConfig(t *testing.T, overrides map[string]any) (Config, error) {
	t.Helper()
	const dir = "../../../deploy/charts/mirror/"
	chart := template.Must(template.New("mirror.yaml").Funcs(helmFuncs).ParseFiles(dir + "templates/mirror.yaml"))
	defaults, err := os.ReadFile(dir + "values.yaml")
	values := map[string]any{}
	if err := errors.Join(err, yaml.Unmarshal(defaults, &values)); err != nil {
		t.Fatal(err)
	}
	values["maxBytes"] = float64(values["maxBytes"].(int)) // as Helm reads a values file
	maps.Copy(values, overrides)
	var text bytes.Buffer
	if err := chart.Execute(&text, map[string]any{"Values": values, "Release": map[string]any{"Name": "mirror"}}); err != nil {
		return Config{}, err
	}
	unlabeled := strings.NewReplacer("$(REGION)", "", "$(AREA)", "") // a node without topology labels
	var environ []string
	for _, e := range readSet(t, text.Bytes(), "DaemonSet").Spec.Template.Spec.Containers[0].Env {
		environ = append(environ, e.Name+"="+unlabeled.Replace(e.Value))
	}
	cfg, err := Load(Sources{Environ: environ, Home: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	return cfg, nil
}

func TestChartYieldsValidConfig(t *testing.T) {
	cfg, err := chartConfig(t, nil)
	if err != nil || cfg.Mirror == "" || cfg.MirrorMaxBytes != 20<<30 || len(cfg.MirrorShare) != 1 || cfg.Zone != "" || len(cfg.MirrorOrigin) > 0 {
		t.Errorf("default values: %+v, %v", cfg, err)
	}
	cfg, err = chartConfig(t, map[string]any{"zone": "eu/a", "origins": []any{"docker.io", "quay.io"}, "port": 6000})
	if err != nil || cfg.MirrorMaxBytes != 20<<30 || len(cfg.MirrorShare) != 1 || cfg.Zone != "eu/a" || len(cfg.MirrorOrigin) != 2 || cfg.Mirror != "127.0.0.1:6000" {
		t.Errorf("other values: %+v, %v", cfg, err)
	}
}

// Helm passes an int64 for --set, a float64 for a values file, and a string for --set-string.
func TestChartMaxBytesTypes(t *testing.T) {
	for _, value := range []any{int64(10 << 30), float64(10 << 30), "10737418240"} {
		if cfg, err := chartConfig(t, map[string]any{"maxBytes": value}); err != nil || cfg.MirrorMaxBytes != 10<<30 {
			t.Errorf("%T: got %d, %v", value, cfg.MirrorMaxBytes, err)
		}
	}
	for _, value := range []any{"10Gi", "", int64(0), float64(-1), nil} {
		if _, err := chartConfig(t, map[string]any{"maxBytes": value}); err == nil || !strings.Contains(err.Error(), "positive number of bytes") {
			t.Errorf("%#v: got %v, want a rendering error", value, err)
		}
	}
}

// The manifest's settings are valid, and consistent with its probes and grace period.
func TestKubernetesManifest(t *testing.T) {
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
