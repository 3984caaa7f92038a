package preheat

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/tapestry-dolr/tapestry/internal/test/repotest"
)

func TestParseName(t *testing.T) {
	sum := digest.FromString("").String()
	for text, want := range map[string]string{
		"alpine":                               "docker.io/library/alpine:latest",
		"index.docker.io/org/app:1":            "docker.io/org/app:1",
		"Reg.Test:5000/a/b:1@" + sum:           "reg.test:5000/a/b@" + sum,
		"hf://gpt2":                            "hf://gpt2@main",
		"hf://Org/Model-1.5@refs/pr/1":         "hf://Org/Model-1.5@refs/pr/1",
		"hf://datasets/org/name@v1":            "hf://datasets/org/name@v1",
		"https://Reg.test/app?x#y":             "https://reg.test/app?x",
		"https://u:p@reg.test/app":             "",
		"http://":                              "",
		"Org/Model":                            "",
		"hf://":                                "",
		"hf://org/name/file.bin":               "",
		"hf://org/name?x=1":                    "",
		"hf://org/name@a/../../whoami":         "",
		"hf://" + strings.Repeat("a", maxName): "",
	} {
		n, err := ParseName(text)
		if got := n.WithDefaultReference().String(); (err != nil) != (want == "") || (err == nil && got != want) {
			t.Errorf("%s: got %s, %v, want %q", text, got, err, want)
		}
	}
}

func TestChoosePlatform(t *testing.T) {
	var index []ocispec.Descriptor
	for _, text := range []string{"unknown/unknown", "linux/386", "linux/amd64", "linux/arm/v6", "linux/arm/v7", "linux/arm64/v8"} {
		p, _ := ParsePlatform(text)
		index = append(index, ocispec.Descriptor{Digest: digest.Digest(text), Platform: &p})
	}
	for text, want := range map[string]digest.Digest{
		"linux/amd64": "linux/amd64", "linux/amd64/v3": "linux/amd64", "linux/aarch64": "linux/arm64/v8",
		"linux/arm": "linux/arm/v7", "linux/arm/v6": "linux/arm/v6", "linux/riscv64": "",
	} {
		p, _ := ParsePlatform(text)
		got, err := choose(index, p)
		if got != want || (want == "" && !strings.Contains(err.Error(), "(it has: linux/386, linux/amd64,")) {
			t.Errorf("%s: got %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestPlanImageOmitsForeignAndRepeatedLayers(t *testing.T) {
	origin := new(repotest.Server)
	layer, foreign := origin.Layer("app", []byte("layer")), origin.Layer("app", []byte("foreign"))
	foreign.URLs = []string{"https://elsewhere.test/layer"}
	origin.Index("app", "1", origin.Index("app", "inner", origin.Image("app", "image", layer, foreign, layer)))
	plan, err := (&Client{Mirror: origin}).PlanImage(t.Context(), Name{Registry: "reg.test", Repository: "app", Reference: "1"}, ocispec.Platform{})
	if err != nil || len(plan.Manifests) != 3 || len(plan.Files) != 2 || plan.Files[0].Name != layer.Digest.String() {
		t.Errorf("got %+v, %v", plan, err)
	}
}

func TestPlanImageRejectsMalformedManifests(t *testing.T) {
	sum := digest.FromString("").String()
	for document, want := range map[string]string{
		`<html>`:                                        "malformed response",
		`{"schemaVersion":1,"fsLayers":[]}`:             "schema 2",
		`{"manifests":[]}`:                              "no manifest for",
		`{"manifests":[{"digest":"../x"}]}`:             "SHA-256",
		`{"config":{"digest":"sha512:abcd"}}`:           "SHA-256",
		`{"manifests":[{"digest":"` + sum + `"}]}`:      "nested too deeply",
		`{"config":{"digest":"` + sum + `","size":-1}}`: "invalid size",
	} {
		c := Client{Mirror: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, document) })}
		if _, err := c.PlanImage(t.Context(), Name{Registry: "reg.test", Repository: "app", Reference: "1"}, ocispec.Platform{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", document, err, want)
		}
	}
}

func TestPullFailures(t *testing.T) {
	redirect := func(to string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, to, http.StatusFound) }
	}
	for want, handler := range map[string]http.HandlerFunc{
		"interrupted":                 func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"internal error: bug":         func(http.ResponseWriter, *http.Request) { panic(errors.New("bug")) },
		"received 2 of 4 bytes":       func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "12") },
		"larger than its listed size": func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "12345") },
		"404 Not Found: no such name": new(repotest.Server).ServeHTTP,
		"another host":                redirect("https://cdn.test/file"),
		"too many redirects":          redirect("/again"),
	} {
		c := Client{Mirror: handler}
		if _, err := c.Pull(t.Context(), File{Size: 4, target: "/file"}, func(int64) {}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
