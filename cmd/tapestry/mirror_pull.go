package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"oras.land/oras-go/v2/registry/remote/credentials"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/hostnames"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func (c *cli) mirrorPull() *cobra.Command {
	var q mirror.PreheatRequest
	cmd := &cobra.Command{
		Use:   "pull IMAGE|hf://MODEL|URL",
		Short: "Cache an image, a model or a file on this node or on all nodes",
		Long: `Cache an image, model or file in advance, and print each node's result. Together, the nodes get
each file from its origin once.

Only this node gets your credentials (Docker's config.json or HF_TOKEN); others use their
--mirror-credentials. In an open overlay, they pull only public content from well-known or
listed registries, and do not pin it. A URL is requested without credentials.

Exits with 1 if a node failed, refused or does not support preheating, otherwise with 4 if one
timed out. Nodes without a mirror are ignored.`,
		Example: `  tapestry mirror pull ghcr.io/org/app:1.0 --everywhere
  tapestry mirror pull hf://org/model@v2 --zone eu --include '*.gguf' --pin`,
	}
	c.setUpPreheat(cmd, &q)
	cmd.Flags().BoolVar(&q.Pin, "pin", false, "keep the files until tapestry mirror unpin or rm")
	cmd.Flags().StringVar(&q.Platform, "platform", "", "platform of the image, such as linux/arm64 (default: each node's own)")
	cmd.Flags().StringArrayVar(&q.Include, "include", nil, "pattern for the paths or names of a model's files; repeatable (default: all files)")
	return cmd
}

func (c *cli) mirrorUnpin() *cobra.Command {
	q := mirror.PreheatRequest{Unpin: true}
	cmd := &cobra.Command{
		Use:   "unpin IMAGE|hf://MODEL|URL",
		Short: "Let this or all nodes evict a pinned image, model or file again",
		Long: `Undo "tapestry mirror pull --pin". The files stay in the cache until they are evicted. A name
without a tag or revision unpins all versions. The exit codes are those of pull.`,
	}
	c.setUpPreheat(cmd, &q)
	return cmd
}

// setUpPreheat makes cmd send q, and adds the flags that select the nodes.
func (c *cli) setUpPreheat(cmd *cobra.Command, q *mirror.PreheatRequest) {
	cmd.Args = cobra.ExactArgs(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return c.preheat(cmd, args[0], *q) }
	cmd.Flags().BoolVar(&q.Everywhere, "everywhere", false, "select all nodes of the overlay (default: only this node)")
	cmd.Flags().StringVar(&q.Zone, "zone", "", "select the nodes in or below this zone")
}

func (c *cli) preheat(cmd *cobra.Command, name string, q mirror.PreheatRequest) error {
	q.Name = name
	if err := q.Validate(); err != nil {
		return config.Usage(err)
	}
	client, err := c.client(cmd, 0)
	if err != nil {
		return err
	}
	request := control.MirrorPullRequest{PreheatRequest: q}
	if !q.Unpin && !strings.HasPrefix(name, "https://") && !strings.HasPrefix(name, "http://") {
		if request.Authorization, err = callerAuthorization(cmd.Context(), q.Registry()); err != nil {
			c.warn("pulling without your credentials: " + err.Error())
		}
	}
	bar := c.NewBar()
	report, err := client.MirrorPull(bar.Watch(cmd.Context()), request)
	bar.Clear()
	if err != nil {
		return err
	}
	if err := c.Print(report, func(w io.Writer) { preheatTable(w, report) }); err != nil {
		return err
	}
	return preheatError(q, report)
}

// callerAuthorization returns the user's Authorization header for a registry, or for the hub if
// registry is empty. It returns "" if the user has no credentials for it.
func callerAuthorization(ctx context.Context, registry string) (string, error) {
	if registry == "" {
		if token := strings.TrimSpace(os.Getenv("HF_TOKEN")); token != "" {
			return "Bearer " + token, nil
		}
		return "", nil
	}
	if _, err := os.UserHomeDir(); err != nil && os.Getenv("DOCKER_CONFIG") == "" {
		return "", nil
	}
	store, err := credentials.NewStoreFromDocker(credentials.StoreOptions{})
	if err != nil {
		return "", err
	}
	found, err := store.Get(ctx, credentials.ServerAddressFromRegistry(registry))
	switch {
	case err != nil: // it may quote the secret
		return "", fmt.Errorf("%s: the entry for %s is malformed, or its credential helper failed", store.ConfigPath(), registry)
	case found.AccessToken != "":
		return "Bearer " + found.AccessToken, nil
	case found.Password != "":
		return "Basic " + base64.StdEncoding.EncodeToString([]byte(found.Username+":"+found.Password)), nil
	case found.RefreshToken != "":
		return "", fmt.Errorf("%s has an identity token for %s, which only --mirror-credentials supports", store.ConfigPath(), registry)
	}
	return "", nil
}

func preheatTable(w io.Writer, report mirror.PreheatReport) {
	termui.Row(w, "NODE", "HOST", "ZONE", "SIZE", "RESULT")
	for _, n := range report.Nodes {
		size, result := "-", strings.ReplaceAll(string(n.State), "_", " ")
		if n.TotalBytes > 0 {
			size = termui.Size(n.TotalBytes)
		}
		if n.Bytes < n.TotalBytes {
			size = termui.Size(n.Bytes) + " of " + size
		}
		if n.Reason != "" {
			result += ": " + n.Reason
		}
		termui.Row(w, fmt.Sprintf("%.12s", n.Node), cmp.Or(hostnames.Clean(n.Host), "-"), cmp.Or(n.Zone, "-"), size, result)
	}
	for _, part := range report.Missing {
		termui.Row(w, part.Prefix.String()+"…", "-", "-", "-", "not listed: "+part.Reason)
	}
}

// preheatError returns the error that determines the exit code for a report.
func preheatError(q mirror.PreheatRequest, report mirror.PreheatReport) error {
	var mirrors, failed, unknown int
	for _, n := range report.Nodes {
		switch {
		case n.State == mirror.PreheatNoMirror:
			continue
		case n.State == mirror.PreheatUnresponsive || !n.State.Final():
			unknown++
		case n.State != mirror.PreheatDone:
			failed++
		}
		mirrors++
	}
	switch {
	case failed > 0:
		text := fmt.Sprintf("%d of %s did not succeed", failed+unknown, termui.Count(mirrors, "node"))
		if mirrors == 1 {
			text = "the node did not succeed"
		}
		if failed == mirrors && q.Registry() == "docker.io" && strings.Count(q.Name, "/") == 1 && !strings.ContainsAny(q.Name, ":@") {
			text += fmt.Sprintf("; if %s is a model, write hf://%[1]s", q.Name)
		}
		return errors.New(text)
	case unknown > 0:
		return control.Errorf(control.Timeout, "%d of %s did not respond or finish in time", unknown, termui.Count(mirrors, "node"))
	case len(report.Missing) > 0:
		return partialError{&control.Error{Code: control.Unknown, Message: termui.Count(len(report.Missing), "part") + " of the overlay did not respond"}}
	case mirrors == 0:
		return control.Errorf(control.NotFound, "no node in the zone %q has a mirror", q.Zone)
	}
	return nil
}
