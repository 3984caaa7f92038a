package config_test

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/config"
)

func TestSalvageFindsSocket(t *testing.T) {
	for _, file := range []string{
		"seeds: x\nsocket: /run/s",
		"zone: [eu\n# socket: /old\nsocket: '/run/s' # new",
		"\uFEFFsocket:\r\n  /run/s\r\n\tzone: eu",
		"zone: eu\n socket: /run/s",
		"socket = /run/s",
		"socket: \"/run/s",
		"socket: /run/s\nsocket: /run/added",
		`{"zone": "eu", "socket": "/run/s", "seed": [}`,
		"{\n  \"zone\": \"eu\"\n  \"socket\": \"/run/s\",\n}",
	} {
		src := sources(t, file)
		src.Environ = append(src.Environ, "TAPESTRY_VERSION=1", "TAPESTRY_MAX_LINKS=many")
		if c, err := config.Salvage(src); err != nil || c.Socket != "/run/s" {
			t.Errorf("%q: socket %q, %v", file, c.Socket, err)
		}
	}
}
