//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// In the new namespace, all ports are free.
const (
	apiAddress   = "127.0.0.1:8190"
	storeAddress = "127.0.0.1:8000"
	apiToken     = "scale"
)

// serverFlags returns the flags that give the server an HTTP API.
func (c *cluster) serverFlags() ([]string, error) {
	path := filepath.Join(c.dir, "token")
	return []string{"--http", apiAddress, "--http-token-file", path}, os.WriteFile(path, []byte(apiToken), 0o600)
}

// storeBenchmark has a content store announce the objects through the server.
func (c *cluster) storeBenchmark(ctx context.Context) error {
	if err := c.startOverlay(ctx); err != nil {
		return err
	}
	stop, err := startStore()
	if err != nil {
		return err
	}
	defer func() { stop() }()
	if err := callAPI(ctx, "", strings.NewReader(fmt.Sprintf(`{"url":"http://%s/{hash}","app":%q}`, storeAddress, app))); err != nil {
		return err
	}
	replaceFrom := func(first int) func() error {
		return func() error { return c.replaceSet(ctx, first) }
	}
	changed := c.objects / 100
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"first list", replaceFrom(0)},
		{"same list", replaceFrom(0)},
		{"1 % changed", replaceFrom(changed)},
		{"death", func() error {
			stop()
			return c.awaitLookup(ctx, changed, http.StatusNotFound)
		}},
		{"return", func() (err error) {
			if stop, err = startStore(); err != nil {
				return err
			}
			return c.awaitLookup(ctx, changed, http.StatusOK)
		}},
	} {
		if err := c.measureStep(ctx, step.name, step.do); err != nil {
			return err
		}
	}
	for index, want := range map[int]int{0: http.StatusNotFound, changed + c.objects - 1: http.StatusOK} {
		if err := c.awaitLookup(ctx, index, want); err != nil {
			return err
		}
	}
	return nil
}

// measureStep reports what do costs beyond the idle rates, until the overlay has settled.
func (c *cluster) measureStep(ctx context.Context, name string, do func() error) error {
	c.begin(name)
	began := c.usage()
	if err := do(); err != nil {
		return err
	}
	c.add("done after, s", c.usage().minus(began).seconds)
	end, err := c.settle(ctx, nil)
	if err != nil {
		return err
	}
	cost := c.beyondIdle(end.minus(began))
	c.add("CPU beyond idle, s", cost.cpu)
	c.add("kB beyond idle, with the list", cost.bytes/1e3)
	c.add("memory of the server, MiB", c.daemons[server].memory())
	return c.measureIdle(ctx, c.quiet)
}

// startStore starts a web server that passes the health check.
func startStore() (stop func(), _ error) {
	l, err := net.Listen("tcp", storeAddress)
	if err != nil {
		return func() {}, err
	}
	s := &http.Server{Handler: http.NotFoundHandler()}
	go s.Serve(l)
	return func() { s.Close() }, nil
}

// replaceSet makes c.objects objects, beginning with first, the store's set.
func (c *cluster) replaceSet(ctx context.Context, first int) error {
	if err := c.writeList(first, first+c.objects); err != nil {
		return err
	}
	list, err := os.Open(filepath.Join(c.dir, "list"))
	if err != nil {
		return err
	}
	defer list.Close()
	c.add("kB of the list", float64(c.objects*(2*guidSize+1))/1e3)
	return callAPI(ctx, "/objects", list)
}

// callAPI sends a PUT request about the store.
func callAPI(ctx context.Context, path string, body io.Reader) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://"+apiAddress+"/tapestry/v1/stores/scale"+path, body)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+apiToken)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		return fmt.Errorf("PUT %s: %s: %s", req.URL, resp.Status, text)
	}
	return nil
}

// awaitLookup waits until a lookup at another daemon has the wanted status, for at most the ten
// seconds that the documentation promises.
func (c *cluster) awaitLookup(ctx context.Context, index, want int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for {
		code, body, err := c.daemons[server+1].locate(ctx, c.guid(index))
		if err != nil || code == want {
			return err
		}
		if sleep(ctx, 250*time.Millisecond) != nil {
			return fmt.Errorf("object %d: status %d, want %d: %s", index, code, want, body)
		}
	}
}
