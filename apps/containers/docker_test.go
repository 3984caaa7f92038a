package containers_test

import (
	"strings"
	"testing"
)

func TestDockerMirrorComesFirst(t *testing.T) {
	t.Parallel()
	for before, want := range map[string]string{
		``:                                      "{\"registry-mirrors\":[M]}\n",
		`{"registry-mirrors": null}`:            `{"registry-mirrors": [M]}`,
		`{"registry-mirrors": ["a"], "b": 1.0}`: `{"registry-mirrors": [M,"a"], "b": 1.0}`,
		"{\"registry-mirrors\": [\n\t\"a\"\n]}": "{\"registry-mirrors\": [\n\tM,\n\t\"a\"\n]}",
		`{"registry-mirrors": ["a","` + mirrorURL + `/"]}`: `{"registry-mirrors": [M,"a"]}`,
	} {
		o := options(system(t, files{daemonJSON: before}))
		apply(t, "docker", o)
		if got, want := read(t, o.Root, daemonJSON), strings.Replace(want, "M", `"`+mirrorURL+`"`, 1); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestDockerConfigFileFlag(t *testing.T) {
	t.Parallel()
	o := options(system(t, files{"etc/default/docker": "# DOCKER_OPTS=--registry-mirror=a\nDOCKER_OPTS=\"--config-file /srv/d.json\"\n"}))
	apply(t, "docker", o)
	checkContains(t, read(t, o.Root, "srv/d.json"), mirrorURL)
}
