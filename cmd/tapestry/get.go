package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/disk"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// getTimeout is the default timeout of get. It allows for large files and for failing over from a
// server that has just crashed.
const getTimeout = 10 * time.Minute

func (c *cli) get() *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:   "get GUID [-o FILE]",
		Short: "Download a file from the nearest server",
		Long: `Download a published file from the nearest server, failing over to the next one if necessary.
The content is verified and written to FILE or standard output. An existing FILE is replaced
only when the download is complete.

The file can be given by its GUID, its full SHA-256 or its raw CID.`,
		Example: `  tapestry get 2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c -o photo.jpg`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if c.JSON && to == "" {
				return cmdline.Usage(errors.New("--json requires -o FILE, because the file's content would go to standard output"))
			}
			g, err := content.ParseGUID(args[0])
			if err != nil {
				return cmdline.Usage(err)
			}
			client, err := c.client(cmd, getTimeout)
			if err != nil {
				return err
			}
			// Handle SIGTERM too, so that a partially written file is removed.
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGTERM)
			defer stop()
			bar := c.NewBar()
			defer bar.Clear()
			from, got, err := client.Fetch(bar.Watch(ctx), g)
			if err != nil {
				return err
			}
			defer from.Close()
			if to == "" {
				bar.Clear() // stdout may be the terminal that shows the bar
				return copyVerified(c.Out, from, got)
			}
			if err := writeFile(to, bar.Reader(from, "writing", got.Size), got); err != nil {
				return err
			}
			bar.Clear()
			return c.Print(got, func(w io.Writer) {
				termui.Row(w, fmt.Sprintf("%s, %s from %s, %s away, %s", to, termui.Size(got.Size), got.Replica.ID,
					rtt(got.Replica), termui.Count(got.Hops, "hop")))
			})
		},
	}
	cmd.Flags().StringVarP(&to, "output", "o", "", "write to this file (default: standard output)")
	return cmd
}

// writeFile writes body to path, following symbolic links. A regular file is replaced atomically
// once the new content is complete. Other existing files, such as devices and pipes, are written to
// directly.
func writeFile(path string, body io.Reader, got control.Fetched) error {
	info, err := os.Stat(path)
	switch {
	case err == nil && !info.Mode().IsRegular():
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(copyVerified(f, body, got), f.Close())
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	return replaceFile(resolveSymlinks(path), info, body, got)
}

// resolveSymlinks returns the final target of a chain of symbolic links. Unlike with
// filepath.EvalSymlinks, the target need not exist.
func resolveSymlinks(path string) string {
	for {
		to, err := os.Readlink(path)
		if err != nil { // path is not a link
			return path
		}
		if !filepath.IsAbs(to) {
			dir, _ := filepath.Split(path) // not cleaned: ".." is relative to a link's target
			to = dir + to
		}
		path = to
	}
}

// replaceFile writes body to a temporary file next to path and renames it when it is complete. old
// describes the existing file, whose permissions are kept, or is nil.
func replaceFile(path string, old fs.FileInfo, body io.Reader, got control.Fetched) error {
	// A temporary directory avoids name clashes and, unlike os.CreateTemp, lets the file have default
	// permissions.
	tempDir, err := os.MkdirTemp(filepath.Dir(path), ".tapestry-get-*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tempDir)
	f, err := os.Create(filepath.Join(tempDir, "part"))
	if err != nil {
		return err
	}
	if old != nil {
		err = f.Chmod(old.Mode().Perm())
	}
	if err == nil {
		err = copyVerified(f, body, got)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	return disk.Place(f, path)
}

// copyVerified copies body and verifies its hash. The daemon has verified the file already, but the
// connection to the daemon can break too.
func copyVerified(to io.Writer, body io.Reader, got control.Fetched) error {
	g, err := tapestry.GUIDFromReader(io.TeeReader(body, to))
	if err != nil {
		return err
	}
	if g != got.GUID {
		return fmt.Errorf("the daemon sent %s instead of %s", g, got.GUID)
	}
	return nil
}
