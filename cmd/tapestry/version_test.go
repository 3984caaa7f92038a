package main

import (
	"runtime/debug"
	"testing"
)

func TestDescribeBuild(t *testing.T) {
	const commit, date = "925132a0123456789012345678901234567890ab", "2026-12-20T12:13:14Z"
	vcs := func(modified string) []debug.BuildSetting {
		return []debug.BuildSetting{{Key: "vcs", Value: "git"}, {Key: "vcs.revision", Value: commit}, {Key: "vcs.time", Value: date}, {Key: "vcs.modified", Value: modified}}
	}
	for name, c := range map[string]struct {
		version, archived string
		settings          []debug.BuildSetting
		want              string
	}{
		"checkout":                {"(devel)", "$Format:%H %cI$\n", vcs("false"), "development, 925132a01234 of " + date},
		"changed checkout":        {"v0.0.0-20261220121314-925132a01234+dirty", "", vcs("true"), "v0.0.0-20261220121314-925132a01234+dirty, 925132a01234 of " + date + ", with changes that are not committed"},
		"go install of a commit":  {"v0.0.0-20261220121314-925132a01234", "$Format:%H %cI$\n", nil, "v0.0.0-20261220121314-925132a01234, 925132a01234 of " + date},
		"go install of a release": {"v1.2.3", "$Format:%H %cI$\n", nil, "v1.2.3, "},
		"source archive":          {"(devel)", commit + " " + date + "\n", nil, "development, 925132a01234 of " + date},
		"nothing known":           {"", "$Format:%H %cI$\n", nil, "development, unknown: it was built without version control information"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: c.version}, Settings: c.settings}
		b := describeBuild(info, c.archived)
		if isRelease := c.version == "v1.2.3"; (b.Follows == "") != isRelease {
			t.Errorf("version %q follows %q", c.version, b.Follows)
		}
		if got := b.Version + ", " + b.commitText(); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
