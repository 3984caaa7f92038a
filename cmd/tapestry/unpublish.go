package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/fromlist"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
)

func (c *cli) unpublish() *cobra.Command {
	many := bulkOptions{verb: "withdrawn", idArgs: true, do: (*control.Client).UnpublishObjects}
	cmd := &cobra.Command{
		Use:        "unpublish GUID|FILE…",
		SuggestFor: []string{"unshare"},
		Short:      "Withdraw published files or objects",
		Long: `Withdraw files by GUID, CID or path, even if modified or deleted since. A directory selects all
files published from it. A file that is not published selects the published files with its content,
except in shared folders. An object stays published while another published file has its content.
--app withdraws the objects of "publish --from".

Exits with 3 if some files were not published, and 1 if some failed; the others are still
withdrawn.`,
		Example: `  tapestry unpublish photos
  tapestry unpublish --app weather --from objects.txt`,
		Args: many.checkArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if many.app != "" {
				return many.run(c, cmd)
			}
			client, err := c.client(cmd, 0)
			if err != nil {
				return err
			}
			n := selection{names: map[tapestry.GUID]string{}, failed: []control.Failure{}}
			if err := n.add(cmd.Context(), client, args); err != nil {
				return err
			}
			bar := c.NewBar()
			reply, err := n.withdraw(cmd.Context(), client, bar)
			bar.Clear()
			if err != nil {
				return err
			}
			if err := c.Print(reply, func(w io.Writer) { unpublishTable(w, reply, n.names) }); err != nil {
				return err
			}
			if len(reply.Failed) > 0 {
				return fmt.Errorf("%s not withdrawn; first error: %s", termui.Count(len(reply.Failed), "file"), reply.Failed[0].Reason)
			}
			return notPublished(reply.Missing, n.names)
		},
	}
	many.flags(cmd)
	return cmd
}

func unpublishTable(w io.Writer, a control.UnpublishReply, names map[tapestry.GUID]string) {
	for _, g := range a.GUIDs {
		termui.Row(w, g, "unpublished")
	}
	for _, o := range a.Kept {
		termui.Row(w, o.GUID, "still published as", objectText(o))
	}
	for _, g := range a.Missing {
		termui.Row(w, g, "was not published", fileText(names[g]))
	}
	for _, f := range a.Failed {
		termui.Row(w, guidText(f.GUID), "failed", fileText(f.Path)+": "+f.Reason)
	}
}

// notPublished returns a NotFound error if any of the requested objects was not published.
func notPublished(missing []tapestry.GUID, names map[tapestry.GUID]string) error {
	if len(missing) == 0 {
		return nil
	}
	return control.Errorf(control.NotFound, "%s not published by this daemon; first: %s",
		termui.Count(len(missing), "object"), fileText(names[missing[0]]))
}

// selection resolves the arguments of unpublish to objects and files.
type selection struct {
	guids        []tapestry.GUID
	files        []control.Object         // selected files whose content is also published under another path
	names        map[tapestry.GUID]string // the argument that selected each object
	failed       []control.Failure        // unreadable files
	unrecognized int                      // number of arguments that are neither GUIDs nor files
	missing      []control.Object         // files that are not published, although their content may be

	published map[string]bool                    // the paths of the files that the daemon has listed
	below     map[string][]control.Object        // those at and below each argument, by localpath.Key
	copies    map[tapestry.GUID][]control.Object // the same files, by object
	folders   map[string][]control.Object        // the manifests among them, by localpath.Key of the folder
	hashed    []hashedFile                       // unpublished files, whose copies are still to be selected
	stalled   []string                           // paths whose disks do not respond
	withdrawn []string                           // see control.StatusReply.WithdrawnFolders
}

// A hashedFile is a file that was found at or below path, and is shown as name.
type hashedFile struct {
	guid       tapestry.GUID
	path, name string
}

// requests splits the selection into chunks for the daemon. A file is omitted if its whole object
// is selected too.
func (n *selection) requests() (all []control.UnpublishRequest) {
	for some := range slices.Chunk(n.guids, fromlist.ChunkSize) {
		all = append(all, control.UnpublishRequest{GUIDs: some})
	}
	files := slices.DeleteFunc(n.files, func(f control.Object) bool {
		_, whole := n.names[f.GUID]
		return whole
	})
	slices.SortFunc(files, func(a, b control.Object) int { return strings.Compare(a.Path, b.Path) })
	for _, f := range files {
		n.names[f.GUID] = f.Path
	}
	for some := range slices.Chunk(files, fromlist.ChunkSize/2) { // Paths are longer than GUIDs.
		all = append(all, control.UnpublishRequest{GUIDs: []tapestry.GUID{}, Files: some})
	}
	return all
}

// withdraw unpublishes the selection, one chunk at a time. If a request fails before anything was
// withdrawn, it returns the error; later failures are listed in the reply.
func (n *selection) withdraw(ctx context.Context, client *control.Client, bar *termui.Bar) (control.UnpublishReply, error) {
	done, all := 0, len(n.guids)+len(n.files)
	reply := control.UnpublishReply{GUIDs: []tapestry.GUID{}, Missing: []tapestry.GUID{}, Failed: n.failed}
	for _, q := range n.requests() {
		a, err := client.Unpublish(bar.Part(ctx, done, all), q)
		done += len(q.GUIDs) + len(q.Files)
		if err != nil && len(reply.GUIDs)+len(reply.Kept) == 0 {
			return reply, err
		} else if err != nil {
			for _, g := range q.GUIDs {
				a.Failed = append(a.Failed, control.Failure{GUID: g, Path: n.names[g], Reason: err.Error()})
			}
			for _, f := range q.Files {
				a.Failed = append(a.Failed, control.Failure{GUID: f.GUID, Path: f.Path, Reason: err.Error()})
			}
		}
		reply.GUIDs, reply.Missing = append(reply.GUIDs, a.GUIDs...), append(reply.Missing, a.Missing...)
		reply.Failed, reply.Kept = append(reply.Failed, a.Failed...), append(reply.Kept, a.Kept...)
	}
	slices.SortFunc(n.missing, func(a, b control.Object) int { return strings.Compare(a.Path, b.Path) })
	for _, o := range n.missing {
		if _, reported := n.names[o.GUID]; !reported {
			n.names[o.GUID] = o.Path
			reply.Missing = append(reply.Missing, o.GUID)
		}
	}
	return reply, nil
}

// add selects GUIDs, files and directories (recursively). A file that is published under the given
// path is not read, so it need not exist any more.
func (n *selection) add(ctx context.Context, client *control.Client, args []string) error {
	var names []string
	var paths [][]byte
	for _, a := range args {
		if g, ok := guidArgument(a); ok {
			n.addGUID(g, a)
			continue
		}
		path, err := control.ParsePath(a)
		if err != nil {
			return config.Usage(err)
		}
		names = append(names, a)
		paths = append(paths, []byte(path))
	}
	if err := n.load(ctx, client, control.FileSelection{Paths: paths}); err != nil {
		return err
	}
	for i, path := range paths {
		if err := n.addPath(names[i], string(path)); err != nil {
			return err
		}
	}
	var contents []tapestry.GUID
	for _, f := range n.hashed {
		contents = append(contents, f.guid)
	}
	if err := n.load(ctx, client, control.FileSelection{GUIDs: contents}); err != nil {
		return err
	}
	for _, f := range n.hashed {
		n.addCopies(f.guid, f.path, f.name)
	}
	if len(args) == n.unrecognized {
		return config.Usage(errors.New(n.failed[0].Reason))
	}
	return nil
}

// guidArgument parses an argument that is no path. An existing file takes precedence over a hash or
// CID, but not over a GUID.
func guidArgument(arg string) (g tapestry.GUID, ok bool) {
	if g, err := tapestry.ParseID(arg); err == nil {
		return g, true
	}
	g, err := content.ParseGUID(arg)
	if err != nil {
		return g, false
	}
	_, err = os.Lstat(arg)
	return g, err != nil
}

func (n *selection) addGUID(g tapestry.GUID, name string) {
	if _, twice := n.names[g]; !twice {
		n.guids, n.names[g] = append(n.guids, g), name
	}
}

// load fetches published files from the daemon, in place of those fetched before.
func (n *selection) load(ctx context.Context, client *control.Client, q control.FileSelection) error {
	if len(q.Paths)+len(q.GUIDs) == 0 {
		return nil
	}
	a, err := client.Status(ctx, control.StatusRequest{Only: &q})
	if err != nil {
		return err
	}
	n.withdrawn = a.WithdrawnFolders
	for _, c := range a.Conditions {
		if c.Kind == "disk_stalled" {
			n.stalled = append(n.stalled, c.Subject)
		}
	}
	n.copies = map[tapestry.GUID][]control.Object{}
	n.published, n.below, n.folders = map[string]bool{}, map[string][]control.Object{}, map[string][]control.Object{}
	for _, path := range q.Paths {
		n.below[localpath.Key(string(path))] = nil
	}
	for _, o := range a.Objects {
		n.copies[o.GUID] = append(n.copies[o.GUID], o)
		n.published[o.Path] = true
		if o.Folder != "" {
			n.folders[localpath.Key(o.Folder)] = append(n.folders[localpath.Key(o.Folder)], o)
		}
		for child, key := "", localpath.Key(o.Path); key != child; child, key = key, filepath.Dir(key) {
			if others, isArgument := n.below[key]; isArgument && (child == "" || o.Folder == "") {
				n.below[key] = append(others, o)
			}
		}
	}
	return nil
}

// addFile selects a published file.
func (n *selection) addFile(o control.Object, name string) {
	if len(n.copies[o.GUID]) > 1 {
		n.files = append(n.files, control.Object{GUID: o.GUID, Path: o.Path})
	} else {
		n.addGUID(o.GUID, name)
	}
}

// addPublished selects the files at or below path, and reports whether there are any. If path is a
// folder that is already withdrawn, other folders keep their files.
func (n *selection) addPublished(path string, shown func(string) string) (found bool) {
	repeated := n.isWithdrawn(path)
	all := n.below[localpath.Key(path)]
	for _, o := range all {
		if repeated && o.Shares > 0 && !localpath.Equal(o.Path, path) {
			n.missing = append(n.missing, control.Object{GUID: o.GUID, Path: shown(o.Path)})
		} else {
			n.addFile(o, shown(o.Path))
		}
	}
	return len(all) > 0
}

// isWithdrawn reports whether path is a folder that has been withdrawn already.
func (n *selection) isWithdrawn(path string) bool {
	return slices.ContainsFunc(n.withdrawn, func(dir string) bool { return localpath.Equal(dir, path) })
}

// addPath selects what was published from a file or directory, and the copies of what is there now.
func (n *selection) addPath(arg, path string) error {
	if strings.HasPrefix(arg, "file://") {
		arg = path
	}
	shown := func(at string) string { // keep the user's spelling
		if localpath.Within(at, path) {
			return arg + at[len(path):]
		}
		return arg
	}
	if manifests := n.folders[localpath.Key(path)]; manifests != nil { // The daemon withdraws the files with them.
		for _, o := range manifests {
			n.addFile(o, arg)
		}
		return nil
	}
	found := n.addPublished(path, shown)
	if found && slices.ContainsFunc(n.stalled, func(dir string) bool { return localpath.Within(path, dir) }) {
		return nil // Reading it would block.
	}
	_, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && found:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		n.unrecognized++
		err = fmt.Errorf("%s is neither a GUID of 40 hex digits nor a file", arg)
	}
	if err != nil {
		n.failed = append(n.failed, control.Failure{Path: arg, Reason: err.Error()})
		return nil
	}
	return n.walk(path, shown)
}

// walk hashes the files under path that are not published under their own path.
func (n *selection) walk(path string, shown func(string) string) error {
	root := path
	if info, err := os.Stat(path); err == nil && info.IsDir() { // Follow a link to a directory, as publish does.
		root += string(filepath.Separator)
	}
	seen := map[tapestry.GUID]bool{}
	return filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		isSpecial := err == nil && !entry.Type().IsRegular() && name != path
		isDirectory := err == nil && entry.IsDir()
		if n.published[name] || isDirectory || isSpecial {
			return nil
		}
		var item content.Item
		if err == nil {
			item, err = content.Hash(hostFS{}, name)
		}
		if err != nil {
			n.failed = append(n.failed, control.Failure{Path: shown(name), Reason: err.Error()})
			return nil
		}
		if !seen[item.GUID] {
			seen[item.GUID] = true
			n.hashed = append(n.hashed, hashedFile{item.GUID, path, shown(name)})
		}
		return nil
	})
}

// hostFS opens files by their paths. Unlike os.DirFS, it accepts names that are not UTF-8.
type hostFS struct{}

func (hostFS) Open(name string) (fs.File, error)     { return os.Open(name) }
func (hostFS) Stat(name string) (fs.FileInfo, error) { return os.Stat(name) }

// addCopies selects the published files with the content g, which was found at or below path. Those
// of shared folders stay, unless path leads to the very same files.
func (n *selection) addCopies(g tapestry.GUID, path, name string) {
	repeated := n.isWithdrawn(path)
	selected := slices.DeleteFunc(slices.Clone(n.copies[g]), func(o control.Object) bool {
		return o.Shares > 0 && (repeated || !resolvesInto(o.Path, path))
	})
	switch len(selected) {
	case len(n.copies[g]):
		n.addGUID(g, name)
	case 0:
		n.missing = append(n.missing, control.Object{GUID: g, Path: name})
	default:
		for _, o := range selected {
			n.addFile(o, name)
		}
	}
}

// resolvesInto reports whether file is at or below path once symbolic links are resolved.
func resolvesInto(file, path string) bool {
	file, fileErr := filepath.EvalSymlinks(file)
	path, pathErr := filepath.EvalSymlinks(path)
	return fileErr == nil && pathErr == nil && localpath.Within(file, path)
}
