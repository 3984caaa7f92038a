package main

import (
	"bytes"
	"net/http/httptest"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/tapestry-dolr/tapestry/internal/test/repotest"
)

// startRepositories starts a registry and hub with the images team/app:1 and private/app:1, and the
// model org/private. It sets $origin to its HOST:PORT and $layer to the digest of team/app's layer.
func startRepositories(ts *testscript.TestScript, _ bool, _ []string) {
	origin := new(repotest.Server)
	layer := origin.Layer("team/app", bytes.Repeat([]byte("a"), 1<<20))
	origin.Image("team/app", "1", layer)
	origin.Image("private/app", "1", origin.Layer("private/app", []byte("secret")))
	origin.Model("org/private", map[string][]byte{"config.json": []byte("{}"), "model.bin": bytes.Repeat([]byte("m"), 2048)})
	server := httptest.NewServer(origin)
	ts.Defer(server.Close)
	ts.Setenv("origin", server.Listener.Addr().String())
	ts.Setenv("layer", layer.Digest.String())
}
