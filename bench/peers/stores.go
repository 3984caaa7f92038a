//go:build linux

package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
)

const (
	apiToken = "peers"
	// batchSize is the number of objects in one batch lookup.
	batchSize = 100
)

// storeBenchmarks gives some daemons a store with all objects, and looks them up at the first one.
func storeBenchmarks(client *http.Client, apis []string, pids []int, admin string) []benchmark {
	call := func(daemon int, method, path, body string) ([]byte, error) {
		req := must(http.NewRequest(method, "http://"+apis[daemon]+"/tapestry/v1/"+path, strings.NewReader(body)))
		req.Header.Set("Authorization", "Bearer "+apiToken)
		r, err := client.Do(req)
		if err != nil {
			return nil, err
		}
		defer r.Body.Close()
		reply, err := io.ReadAll(r.Body)
		if err == nil && r.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", r.Status, reply)
		}
		return reply, err
	}
	var hashes []string
	for i := range objects {
		hashes = append(hashes, fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, i))))
	}
	for i := range servers {
		must(call(1+i, http.MethodPut, "stores/blobs", `{"url": "http://store.example/{hash}", "check": "none", "app": "blobs"}`))
		must(call(1+i, http.MethodPut, "stores/blobs/objects", strings.Join(hashes, "\n")))
	}
	lookUp := func(method, path, body string, count int) error {
		// Without a limit, a store whose RTT the load has raised may be omitted as distant.
		reply, err := call(0, method, path+"?app=blobs&limit=4", body)
		if urls := bytes.Count(reply, []byte(`"url"`)); err == nil && urls != count*servers {
			err = fmt.Errorf("%d URLs for %d objects", urls, count)
		}
		return err
	}
	// A redirect tests the store's port, and asks the store for the object.
	store := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	cleanups = append(cleanups, store.Close)
	for i := range servers {
		must(call(1+i, http.MethodPut, "stores/files", `{"url": "`+store.URL+`/", "app": "files"}`))
		must(call(1+i, http.MethodPut, "stores/files/objects?paths=true", strings.Join(hashes, "\n")))
	}
	direct := *client
	direct.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return []benchmark{
		{name: "daemon/Store/redirect", pids: pids, admin: admin, op: func(i int) error {
			r, err := direct.Get("http://" + apis[0] + "/tapestry/v1/paths/files/" + hashes[i%objects])
			if err != nil {
				return err
			}
			defer r.Body.Close()
			if r.StatusCode != http.StatusFound {
				return fmt.Errorf("%s: %s", r.Status, r.Header.Get("Tapestry-Reason"))
			}
			return nil
		}},
		{name: "daemon/Store/single", pids: pids, admin: admin, op: func(i int) error {
			return lookUp(http.MethodGet, "objects/"+hashes[i%objects], "", 1)
		}},
		{name: "daemon/Store/batch", pids: pids, admin: admin, batch: batchSize, op: func(i int) error {
			first := i * batchSize % objects
			body := must(json.Marshal(map[string][]string{"objects": hashes[first : first+batchSize]}))
			return lookUp(http.MethodPost, "objects/locate", string(body), batchSize)
		}},
	}
}
