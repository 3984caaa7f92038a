package daemon

import (
	"context"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// Unpublish withdraws objects and stops serving them. An object stays published if only some of its
// files are removed.
func (a *api) Unpublish(ctx context.Context, q control.UnpublishRequest) (control.UnpublishReply, error) {
	q.Files = append(q.Files, a.filesOfFolders(q)...)
	return a.withdraw(ctx, q)
}

// withdraw is like Unpublish, but leaves the files of a folder's manifest alone.
func (a *api) withdraw(ctx context.Context, q control.UnpublishRequest) (control.UnpublishReply, error) {
	reply := control.UnpublishReply{GUIDs: []tapestry.GUID{}, Missing: []tapestry.GUID{}, Failed: []control.Failure{}}
	if err := a.d.lockFiles(ctx); err != nil {
		return reply, err
	}
	defer a.d.unlockFiles()
	var served []tapestry.GUID
	for _, g := range slices.Concat(q.GUIDs, a.removeFiles(ctx, q.Files, &reply)) {
		if a.d.index.Has(g) {
			served = append(served, g)
		} else {
			reply.Missing = append(reply.Missing, g)
		}
	}
	// A mark that stayed would publish a suspended object again after a restart.
	if err := a.d.files.unmark(ctx, a.d.watch.marked(served)); err != nil {
		return reply, err
	}
	_, err := a.d.node.UnpublishObjects(ctx, content.App, slices.Values(served), withProgress(ctx, "withdrawing", len(served), func(g tapestry.GUID, err error) {
		if err == nil {
			reply.GUIDs = append(reply.GUIDs, g)
		} else {
			reply.Failed = append(reply.Failed, control.Failure{GUID: g, Path: a.d.index.Name(g), Reason: err.Error()})
		}
	}))
	a.d.drop(reply.GUIDs)
	if err != nil && len(reply.GUIDs)+len(reply.Kept) == 0 {
		return reply, err
	}
	return reply, nil
}

// removeFiles removes files from the file index if another file with the same content can serve
// their object. It returns the remaining objects, which the caller must withdraw.
func (a *api) removeFiles(ctx context.Context, files []control.Object, reply *control.UnpublishReply) (whole []tapestry.GUID) {
	var old, others []content.Item
	guids, names := byObject(files)
	left := map[tapestry.GUID][]content.Item{}
	for _, g := range guids {
		gone, stay := a.d.index.Split(g, names[g])
		served := slices.IndexFunc(stay, func(i content.Item) bool { return i.Check() == nil })
		if served < 0 {
			whole = append(whole, g)
			continue
		}
		left[g], old, others = stay, append(old, gone...), append(others, stay...)
		reply.Kept = append(reply.Kept, objectOf(stay[served]))
	}
	if len(left) == 0 {
		return whole
	}
	if err := a.d.files.replace(ctx, old, others); err != nil {
		reply.Kept = nil
		for _, item := range old {
			reply.Failed = append(reply.Failed, control.Failure{GUID: item.GUID, Path: item.Name, Reason: err.Error()})
		}
		return whole
	}
	for g, items := range left { // unordered: the objects are independent
		a.d.index.Keep(g, items)
	}
	return whole
}

// byObject groups files by object. It returns the GUIDs in order of first appearance, and the set
// of paths for each.
func byObject(files []control.Object) (guids []tapestry.GUID, names map[tapestry.GUID]map[string]bool) {
	names = map[tapestry.GUID]map[string]bool{}
	for _, f := range files {
		if names[f.GUID] == nil {
			guids, names[f.GUID] = append(guids, f.GUID), map[string]bool{}
		}
		names[f.GUID][f.Path] = true
	}
	return guids, names
}
