package config

import (
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/delegated"
)

func TestHTTPAPI(t *testing.T) {
	load := func(environ ...string) (delegated.Config, error) {
		c, err := Load(Sources{Home: t.TempDir(), Environ: append(environ, "TAPESTRY_HTTP=8190")})
		if err != nil {
			return delegated.Config{}, err
		}
		return c.HTTPAPI()
	}
	for setting, want := range map[string]float64{"": 0, "100": 100, "7": 7, "0": -1} {
		if cfg, err := load("TAPESTRY_HTTP_RATE=" + setting); err != nil || cfg.Rate != want {
			t.Errorf("http_rate %q: %v, %v; want %v", setting, cfg.Rate, err, want)
		}
	}
	if cfg, err := load("TAPESTRY_HTTP_ORIGIN=a=http://h/x?y=z,b=http://h"); err != nil || cfg.Origins["a"] != "http://h/x?y=z" || len(cfg.Origins) != 2 {
		t.Errorf("%v, %v", cfg.Origins, err)
	}
	for _, bad := range []string{"http://h", "=http://h", "a=", "a=ftp://h", "a=http://u:hunter2@h", "a=http://h,a=http://i"} {
		if _, err := load("TAPESTRY_HTTP_ORIGIN=" + bad); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}
