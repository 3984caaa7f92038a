package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/delta"
	"github.com/tapestry-dolr/tapestry/apps/files/download"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/apps/hostnames"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// getTimeout is how long get waits for data by default. A server that has restarted may have to
// read a large file first.
const getTimeout = 10 * time.Minute

// getCommand is one run of tapestry get.
type getCommand struct {
	*cli
	cmd           *cobra.Command
	to            string
	share, dryRun bool
	raw, yes      bool
	exclude       []string
	options       folder.Options

	guid   tapestry.GUID
	digest []byte // as much of the SHA-256 as the user has given
	daemon *control.Client
	getter *download.Getter
	bar    *termui.Bar
}

func (c *cli) get() *cobra.Command {
	g := &getCommand{cli: c}
	g.cmd = &cobra.Command{
		Use:   "get GUID [-o PATH]",
		Short: "Download a file or folder from the nearest servers",
		Long: `Download and verify a file or shared folder, given by GUID, SHA-256 or raw CID. Content that
PATH already has is reused.

A file replaces PATH only when complete. If PATH is a directory, the file is put there, named by
its GUID.

A folder requires PATH, and is restored there. Extra files are kept and reported, and a failed
entry does not stop the others. Files and folders that are private at their source stay private.

--update replaces and deletes the files of an earlier get, once all new content has arrived. If
one was edited, nothing changes; --force overwrites it, or keeps it if the folder no longer has
it. An update that would delete more than half of the copy's files or bytes asks first, and
needs --yes or --delete without a terminal. An update does not read files whose inode, size and
times are unchanged; --checksum does.

--update --delete makes any directory exactly equal to the folder. It overwrites your edits and
deletes all extra files, so try --dry-run first. It spares state directories and the homes of
login accounts, and exits with 1 if the result is not exact.

Paths that match --exclude are neither written nor deleted. With --update or --force, the same
holds for what this daemon has left out when it shared the directory.

A download to PATH waits a minute for a server or the daemon to restart, and resumes when
repeated. --timeout limits only the time without data.`,
		Example: `  tapestry get 2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c -o photo.jpg
  tapestry get 486ea46224d1bb4fb680f34f7c9ad96a8f24ec88 -o site --update
  tapestry get "$guid" -o site --update --delete --exclude /uploads`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error { return g.run(args[0]) },
	}
	flags := g.cmd.Flags()
	flags.StringVarP(&g.to, "output", "o", "", "write to this file or directory (default: standard output)")
	flags.BoolVar(&g.options.Force, "force", false, "replace files that differ from the folder's")
	flags.BoolVar(&g.share, "share", false, "also serve what was downloaded")
	flags.BoolVar(&g.options.Update, "update", false, "make an earlier copy equal to this version")
	flags.BoolVar(&g.options.Delete, "delete", false, "with --update, also discard local edits and extra files")
	flags.BoolVar(&g.yes, "yes", false, "let --update delete more than half of the copy without asking")
	flags.StringArrayVar(&g.exclude, "exclude", nil, "neither write nor delete names that match this pattern, or paths if it has a slash; repeatable")
	flags.BoolVar(&g.options.Checksum, "checksum", false, "with --update, also read the files that seem unchanged")
	flags.BoolVar(&g.options.Perms, "perms", false, "give existing entries the source's permissions for group and others, adding only what the umask allows")
	flags.BoolVar(&g.raw, "raw", false, "write a folder's manifest instead of its files")
	flags.BoolVar(&g.dryRun, "dry-run", false, "only list what would change")
	flags.BoolVar(&g.options.Times, "times", false, "restore the modification times of a folder's files")
	return g.cmd
}

func (g *getCommand) run(name string) (err error) {
	if g.JSON && g.to == "" {
		return config.Usagef("--json requires -o FILE, because the file's content would go to standard output")
	}
	if g.digest, err = content.ParseDigest(name); err != nil {
		return config.Usage(err)
	}
	g.guid = tapestry.GUID(g.digest)
	patterns, err := folder.ResolvePatterns(g.to, g.exclude)
	if err := cmp.Or(err, g.options.Exclude.Add(patterns)); err != nil {
		return config.Usage(err)
	}
	info, err := os.Stat(g.to)
	isNoDirectory := err == nil && !info.IsDir()
	inOrder := g.to == "" || (isNoDirectory && !info.Mode().IsRegular())
	switch {
	case g.options.Delete && !g.options.Update:
		return config.Usagef("--delete requires --update")
	case g.folderOnly() && g.raw:
		return config.Usagef("--raw cannot be combined with --update, --dry-run, --exclude, --perms or --times")
	case g.folderOnly() && (inOrder || isNoDirectory):
		return config.Usagef("--update, --dry-run, --exclude, --perms and --times require -o with a directory")
	case inOrder && g.share:
		return config.Usagef("--share requires -o with a file or directory")
	case !inOrder && err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if g.daemon, err = g.client(g.cmd, getTimeout); err != nil {
		return err
	}
	// Handle SIGTERM too, so that a file that cannot be resumed is removed.
	ctx, stop := signal.NotifyContext(g.cmd.Context(), syscall.SIGTERM)
	defer stop()
	g.cmd.SetContext(ctx)
	g.bar = g.NewBar()
	defer g.bar.Clear()
	if inOrder {
		return g.toStream(ctx)
	}
	cfg, err := g.loadConfig(g.cmd)
	if err != nil {
		return err
	}
	if cfg.State != "" {
		g.options.Records = filepath.Join(cfg.State, "copies")
	}
	g.options.IsStateDir = state.IsDir
	g.options.Confirm = g.confirmLoss
	g.options.Umask = folder.Umask()
	g.getter = g.newGetter()
	err = g.toDisk(ctx, info)
	if errors.Is(err, download.ErrNotFolder) {
		return config.Usagef("%w: omit --update, --dry-run, --exclude, --perms and --times", err)
	}
	return err
}

// folderOnly reports whether a flag is set that has no meaning for a file.
func (g *getCommand) folderOnly() bool {
	return g.options.Update || g.options.Perms || g.options.Times || g.dryRun || len(g.exclude) > 0
}

// toStream writes the file to standard output, a pipe or a device.
func (g *getCommand) toStream(ctx context.Context) error {
	body, got, err := g.daemon.Fetch(g.bar.Watch(ctx), g.guid)
	if err != nil {
		return err
	}
	defer body.Close()
	g.bar.Clear() // The output may be the terminal that shows the bar.
	in := bufio.NewReader(body)
	start, err := in.Peek(len(folder.Magic) + 1)
	if err != nil && err != io.EOF {
		return err
	}
	if download.BeginsManifest(start) && !g.raw {
		return config.Usagef("the object is a folder; download it with: tapestry get %s -o DIR%s", g.guid, stateFlag(g.cmd))
	}
	if g.to == "" {
		return download.CopyVerified(g.Out, in, g.digest)
	}
	f, err := os.OpenFile(g.to, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if err := errors.Join(download.CopyVerified(f, in, g.digest), f.Close()); err != nil {
		return err
	}
	return g.printFile(g.to, got)
}

// toDisk writes a file or folder to g.to, following symbolic links. old describes what is there, or
// is nil.
func (g *getCommand) toDisk(ctx context.Context, old fs.FileInfo) error {
	shown, path := g.to, resolveSymlinks(g.to)
	intoDir := (old != nil && old.IsDir()) || os.IsPathSeparator(g.to[len(g.to)-1])
	if intoDir {
		shown, old = filepath.Join(g.to, g.guid.String()), nil
		path = localpath.Join(g.to, g.guid.String())
	}
	to := download.Destination{Name: filepath.Base(path), Old: old, FolderOnly: g.folderOnly()}
	to.Mask = sync.OnceValue(func() fs.FileMode {
		// Without a hint, the copy is private.
		hints, _ := g.daemon.Hints(ctx, control.HintsRequest{Folder: g.guid, Paths: 1, File: true})
		return folder.FileMask(hints.Modes)
	})
	to.Basis = func(tapestry.GUID) (delta.Basis, error) {
		return delta.FileBasis(os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0))
	}
	record, err := folder.ReadRecord(g.options.Records, g.to)
	if intoDir && err == nil && record.Manifest != nil {
		if sum := sha256.Sum256(record.Manifest); record.Switching && g.options.Update && bytes.HasPrefix(sum[:], g.digest) {
			// Everything is staged, so no server is needed.
			return g.toFolder(ctx, record.Version, control.Fetched{GUID: g.guid, Size: int64(len(record.Manifest))})
		}
		to.Basis = func(tapestry.GUID) (delta.Basis, error) { return delta.BytesBasis(record.Manifest), nil }
	}
	if g.dryRun || (g.options.Update && intoDir && !folder.IsWritable(g.to)) { // Only the manifest goes there.
		scratch, err := os.MkdirTemp("", "tapestry-get-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(scratch)
		to.Dir = scratch
	} else if to.Dir, err = parentDir(path, intoDir); err != nil {
		return err
	}
	f, err := g.getter.ToDir(ctx, g.guid, to)
	if err != nil {
		return err
	}
	defer f.Close()
	if len(g.digest) > len(g.guid) {
		if err := download.CopyVerified(io.Discard, io.NewSectionReader(f, 0, f.Size), g.digest); err != nil {
			return err
		}
	}
	manifest, err := f.Manifest()
	if err != nil {
		return err
	}
	if manifest != nil && !g.raw {
		f.Close()
		v, err := g.fetchHints(ctx, manifest)
		if err != nil {
			return err
		}
		return g.toFolder(ctx, v, f.Fetched)
	}
	if to.FolderOnly {
		return download.ErrNotFolder
	}
	if err := f.Place(path); err != nil {
		return err
	}
	if g.share {
		if err := g.publishFile(ctx, path); err != nil {
			return fmt.Errorf("%s is complete, but not published: %w", shown, err)
		}
	}
	return g.printFile(shown, f.Fetched)
}

// parentDir returns the directory of path without symbolic links, and creates it on request.
func parentDir(path string, create bool) (string, error) {
	dir, _ := filepath.Split(path)
	if create {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return "", err
		}
	}
	return filepath.EvalSymlinks(dir + ".")
}

// newGetter returns a Getter that reuses older versions and outlasts a restart of the daemon.
func (g *getCommand) newGetter() *download.Getter {
	deltas := &download.Reuser{Daemon: g.daemon, Exchanger: g.daemon}
	resumer := &download.Resumer{Daemon: deltas, Wait: min(download.RestartTimeout, cmp.Or(g.timeout, getTimeout)), Waiting: func() {
		if g.bar.Clear(); !g.JSON {
			fmt.Fprintln(g.Err, "The daemon has stopped; waiting for it to restart.")
		}
	}}
	return &download.Getter{Daemon: resumer, Delta: deltas, Share: g.share && !g.dryRun, Progress: g.progress}
}

func (g *getCommand) progress(done, total int64) { g.bar.AdvanceBytes("fetching", done, total) }

func (g *getCommand) printFile(path string, got control.Fetched) error {
	g.bar.Clear()
	got = g.withHost(got)
	return g.Print(got, func(w io.Writer) {
		termui.Row(w, fmt.Sprintf("%s, %s from %s, %s away, %s", path, termui.Size(got.Size), hostnames.Label(got.Replica.ID, got.Replica.Host),
			rtt(got.Replica), termui.Count(got.Hops, "hop")))
	})
}

// withHost adds the host name of the server, if one was needed.
func (g *getCommand) withHost(got control.Fetched) control.Fetched {
	if id := got.Replica.ID; !id.IsZero() {
		got.Replica.Host = g.hostNames(id)[id]
	}
	return got
}

func (g *getCommand) publishFile(ctx context.Context, path string) error {
	path, err := localpath.Canonical(path)
	if err != nil {
		return err
	}
	client, err := g.client(g.cmd, 0)
	if err != nil {
		return err
	}
	a, err := client.Publish(g.bar.Watch(ctx), control.PublishRequest{Paths: []string{path}, Include: map[int][]string{0: {"*"}}})
	if err == nil && len(a.Failed) > 0 {
		err = errors.New(a.Failed[0].Reason)
	}
	return err
}

// resolveSymlinks returns the final target of a chain of symbolic links. Unlike with
// filepath.EvalSymlinks, the target need not exist.
func resolveSymlinks(path string) string {
	for {
		to, err := os.Readlink(path)
		if err != nil { // path is not a link
			return path
		}
		dir, _ := filepath.Split(path) // not cleaned: ".." is relative to a link's target
		if localpath.IsRelative(to) {
			to = dir + to
		} else if filepath.VolumeName(to) == "" {
			to = filepath.VolumeName(dir) + to
		}
		path = to
	}
}
