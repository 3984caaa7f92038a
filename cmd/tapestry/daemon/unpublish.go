package daemon

import (
	"context"
	"errors"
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
	var served, published []tapestry.GUID
	for _, g := range slices.Concat(q.GUIDs, a.removeFiles(ctx, q.Files, &reply)) {
		switch {
		case !a.d.index.Has(g):
			reply.Missing = append(reply.Missing, g)
		case a.d.watch.stateOf(g) == unannounced:
			served = append(served, g)
		default:
			served, published = append(served, g), append(published, g)
		}
	}
	// A mark that stayed would publish a suspended object again after a restart.
	if err := a.d.files.unmark(ctx, a.d.watch.marked(served)); err != nil {
		return reply, err
	}
	done := slices.DeleteFunc(served, func(g tapestry.GUID) bool { return a.d.watch.stateOf(g) != unannounced })
	_, err := a.d.node.UnpublishObjects(ctx, content.App, slices.Values(published), withProgress(ctx, "withdrawing", len(published), func(g tapestry.GUID, err error) {
		if err == nil {
			done = append(done, g)
		} else {
			reply.Failed = append(reply.Failed, control.Failure{GUID: g, Path: a.d.index.Name(g), Reason: err.Error()})
		}
	}))
	for some := range slices.Chunk(done, fileBatch) {
		a.d.drop(some)
	}
	if reply.GUIDs = append(reply.GUIDs, done...); err != nil && len(reply.GUIDs)+len(reply.Kept) == 0 {
		return reply, err
	}
	return reply, nil
}

// removeFiles removes files from the file index if their object has other files. If none of those
// can be served now, it suspends the object. It returns the objects without other files, which the
// caller must withdraw.
func (a *api) removeFiles(ctx context.Context, files []control.Object, reply *control.UnpublishReply) (whole []tapestry.GUID) {
	var old, others []content.Item
	var unservable []tapestry.GUID
	guids, names := byObject(files)
	left := map[tapestry.GUID][]content.Item{}
	for _, g := range guids {
		gone, stay := a.d.index.Split(g, names[g])
		if len(stay) == 0 {
			whole = append(whole, g)
			continue
		}
		left[g], old, others = stay, append(old, gone...), append(others, stay...)
		if served := slices.IndexFunc(stay, func(i content.Item) bool { return i.Check() == nil }); served >= 0 {
			reply.Kept = append(reply.Kept, a.d.describe(stay[served]))
		} else {
			unservable = append(unservable, g)
		}
	}
	if len(left) == 0 {
		return whole
	}
	announced := slices.DeleteFunc(slices.Clone(unservable), func(g tapestry.GUID) bool { return a.d.watch.stateOf(g) == unannounced })
	err := a.d.suspend(ctx, announced, errors.New("only files that cannot be served are left"))
	if err == nil {
		err = a.d.files.replace(ctx, old, others)
	}
	if err != nil {
		reply.Kept = nil
		for _, item := range old {
			reply.Failed = append(reply.Failed, control.Failure{GUID: item.GUID, Path: item.Name, Reason: err.Error()})
		}
		return whole
	}
	for g, items := range left { // unordered: the objects are independent
		a.d.index.Keep(g, items)
	}
	a.d.watch.advance(1) // A check that has seen the removed files must not resume their objects.
	reply.GUIDs = append(reply.GUIDs, unservable...)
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
