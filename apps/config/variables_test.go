package config_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/config"
)

func TestVariablesOfOtherSoftwareAreIgnored(t *testing.T) {
	for _, name := range []string{"", "VERSION", "HOME", "DATA", "IMAGE", "BIN", "SHA256", "SEED_OFFSET", "MIRROR_SERVICE_HOST", "MAX_LIxxx"} {
		src := sources(t, "")
		src.Environ = append(src.Environ, config.Prefix+name+"=1", "TAPESTRY_ZONE=eu")
		c, err := config.Load(src)
		if err != nil || c.Zone != "eu" || !slices.Equal(c.UnknownVariables, []string{config.Prefix + strings.ToUpper(name)}) {
			t.Errorf("%s: zone %q, unknown %q, %v", name, c.Zone, c.UnknownVariables, err)
		}
	}
}

func TestVariablesThatResembleSettingsAreErrors(t *testing.T) {
	for name, meant := range map[string]string{
		"SECRET_FIL": "SECRET_FILE", "SECRETFILE": "SECRET_FILE", "SECRET": "SECRET_FILE", "SECERT_PATH": "SECRET_FILE",
		"OVERLAY_SECRET": "SECRET_FILE", "ALLOW_LIST": "ALLOW_FILE", "TOKEN": "JOIN", "JION": "JOIN", "SEEDS": "SEED",
		"STATE_DIR": "STATE", "CONFIG_FILE": "CONFIG", "CONFG": "CONFIG", "PORT": "LISTEN", "MAX_LINxx": "MAX_LINKS",
	} {
		src := sources(t, "")
		src.Environ = append(src.Environ, config.Prefix+name+"=hunter2")
		_, err := config.Load(src)
		if err == nil || !strings.Contains(err.Error(), "did you mean "+config.Prefix+meant+"?") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v; want a suggestion of %s, without the value", name, err, meant)
		}
	}
}
