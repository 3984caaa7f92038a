package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// cacheTimeout bounds the requests that list or delete all files of a large cache.
const cacheTimeout = 5 * time.Minute

const selectorHelp = `A DIGEST may be shortened to 12 digits. A NAME is an image such as ghcr.io/org/app:1.0, or a
repository such as ghcr.io/org/app or hf://org/model, which selects all its versions. A URL
selects that file, or all below it if it ends with a slash.`

func (c *cli) mirrorList() *cobra.Command {
	return &cobra.Command{
		Use:     "ls [DIGEST|NAME]...",
		Aliases: []string{"list"},
		Short:   "List the files in the mirror's cache",
		Long:    "List the manifests, layers and other files in the mirror's cache and in its shared directories.\n\n" + selectorHelp,
		RunE: c.withClient(cacheTimeout, func(cmd *cobra.Command, client *control.Client, args []string) error {
			entries, err := client.MirrorList(cmd.Context(), control.MirrorSelection{Selectors: args})
			if err != nil {
				return err
			}
			return c.Print(entries, func(w io.Writer) { entriesTable(w, entries) })
		}),
	}
}

// entriesTable prints entries grouped by source, the largest first.
func entriesTable(w io.Writer, entries []mirror.Entry) {
	slices.SortStableFunc(entries, func(a, b mirror.Entry) int {
		return cmp.Or(slices.Compare(a.Sources, b.Sources), cmp.Compare(b.Size, a.Size))
	})
	termui.Row(w, "DIGEST", "SIZE", "LAST USED", "ACCESS", "SOURCE", "PINNED BY")
	for _, e := range entries {
		used, access, pinned := "-", "private", "-"
		if !e.LastUsed.IsZero() {
			used = time.Since(e.LastUsed).Round(time.Second).String() + " ago"
		}
		if e.Shared {
			access = "shared"
		} else if e.Public {
			access = "public"
		}
		if e.Pinned {
			pinned = cmp.Or(strings.Join(e.PinnedBy, ", "), "unknown")
		}
		termui.Row(w, shortDigest(e), termui.Size(e.Size), used, access, cmp.Or(strings.Join(e.Sources, ", "), "-"), pinned)
	}
}

func shortDigest(e mirror.Entry) string {
	return fmt.Sprintf("%.12s", strings.TrimPrefix(e.Digest, "sha256:"))
}

func (c *cli) mirrorRemove() *cobra.Command {
	return &cobra.Command{
		Use:     "rm DIGEST|NAME...",
		Aliases: []string{"remove"},
		Short:   "Unpin and delete files from the mirror's cache",
		Long: `Unpin and delete files from this node's cache. A file that another image or model pins is kept,
unless its digest is given. Files in shared directories are never deleted.

` + selectorHelp + `

If an argument matches nothing, nothing is deleted and the exit code is 3.`,
		Args: cobra.MinimumNArgs(1),
		RunE: c.withClient(cacheTimeout, func(cmd *cobra.Command, client *control.Client, args []string) error {
			report, err := client.MirrorRemove(cmd.Context(), control.MirrorSelection{Selectors: args})
			if err != nil {
				return err
			}
			return c.Print(report, func(w io.Writer) { removedTable(w, report) })
		}),
	}
}

func removedTable(w io.Writer, report mirror.RemoveReport) {
	var size int64
	for _, e := range report.Removed {
		size += e.Size
	}
	termui.Row(w, "removed", termui.Count(len(report.Removed), "file")+", "+termui.Size(size))
	for _, e := range report.Kept {
		reason := "pinned by " + strings.Join(e.PinnedBy, ", ")
		if e.Shared {
			reason = "in a shared directory"
		}
		termui.Row(w, "kept", shortDigest(e)+": "+reason)
	}
}

func (c *cli) mirrorVerify() *cobra.Command {
	return &cobra.Command{
		Use:   "verify [DIGEST|NAME]...",
		Short: "Check the files in the mirror's cache against their digests",
		Long: `Hash all cached and shared files, or the selected ones. A corrupt file is deleted from the cache,
or ignored if it is in a shared directory, and the next pull gets a new copy. The exit code is 1
if a file was damaged.

` + selectorHelp,
		RunE: c.withClient(0, func(cmd *cobra.Command, client *control.Client, args []string) error {
			bar := c.NewBar()
			report, err := client.MirrorVerify(bar.Watch(cmd.Context()), control.MirrorSelection{Selectors: args})
			bar.Clear()
			if err != nil {
				return err
			}
			err = c.Print(report, func(w io.Writer) {
				termui.Row(w, "intact", termui.Count(report.Files, "file")+", "+termui.Size(report.Bytes))
				for _, e := range report.Damaged {
					termui.Row(w, "damaged", shortDigest(e.Entry)+": "+e.Reason)
				}
			})
			if err != nil || len(report.Damaged) == 0 {
				return err
			}
			return fmt.Errorf("%s failed verification", termui.Count(len(report.Damaged), "file"))
		}),
	}
}

// mirrorRows prints the mirror's part of tapestry status.
func mirrorRows(w io.Writer, s control.MirrorStatus) {
	saved := "nothing served yet"
	if s.ServedBytes > 0 {
		saved = fmt.Sprintf("%d%% of %s saved", int(100*s.Saved), termui.Size(s.ServedBytes))
	}
	text := fmt.Sprintf("%s; cache %s of %s", saved, termui.Size(s.CacheBytes), termui.Size(s.MaxBytes))
	if s.Offline {
		text += "; offline"
	}
	if s.MissingBytes > 0 {
		text += fmt.Sprintf("; not caching: the disk is %s short of --mirror-min-free", termui.Size(s.MissingBytes))
	}
	termui.Row(w, "mirror", text)
	if s.UnsharedURLs {
		termui.Row(w, "not shared", "files by URL, because the overlay is open: make it private")
	}
	for _, b := range s.Bypassed {
		termui.Row(w, "not mirrored", bypassText(b))
	}
	for _, text := range s.SkippedCaches {
		termui.Row(w, "warning", text)
	}
}
