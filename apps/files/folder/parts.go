package folder

import (
	"context"
	"io/fs"
)

func newTarget(ctx context.Context, v Version, options Options) (*Target, error) {
	m, err := v.Decode()
	if err != nil {
		return nil, err
	}
	hints, err := decodeHints(m, v.Modes, v.Times)
	if err != nil {
		return nil, err
	}
	t := &Target{version: v, hints: hints, options: options, ctx: ctx}
	t.connect(m)
	if len(v.Modes) == 0 && hasExecutableBit {
		t.report.warn("no modes have arrived, so private files may be readable by others")
	}
	if options.Unanswered > 0 {
		t.report.warn("%d of the servers asked for modes did not answer, so --perms follows the others, which may be out of date", options.Unanswered)
	}
	return t, nil
}

// connect creates the parts that restore m. Each depends only on earlier ones.
func (t *Target) connect(m *Manifest) {
	options := t.options
	canceled := func() error { return t.ctx.Err() }
	t.tree = newTree(canceled)
	t.report = &reporter{canceled: canceled}
	t.selection = newSelection(m, options.Exclude, t.tree, t.report)
	t.plan = newPlan()
	t.readOnly = &readOnlyDirs{tree: t.tree, byPath: make(map[string]readOnlyState)}
	t.stamps = &stampSet{tree: t.tree}
	t.recorder = &recorder{
		tree: t.tree, stamps: t.stamps, report: t.report,
		version: t.version, update: options.Update, required: options.Update && !options.Delete,
	}
	t.perms = &permissions{
		tree: t.tree, plan: t.plan, readOnly: t.readOnly, report: t.report,
		hints: t.hints, hasModes: len(t.version.Modes) > 0, enforce: options.Perms, umask: options.Umask,
		withheld: make(map[string]fs.FileMode),
	}
	t.staging = &stagingArea{tree: t.tree, plan: t.plan, readOnly: t.readOnly, report: t.report, umask: options.Umask}
	t.writer = &writer{
		tree: t.tree, plan: t.plan, staging: t.staging, perms: t.perms,
		readOnly: t.readOnly, stamps: t.stamps, report: t.report,
	}
	t.metadata = &metadataWriter{tree: t.tree, selection: t.selection, readOnly: t.readOnly, stamps: t.stamps, report: t.report}
	t.switcher = &switcher{t.writer, &respeller{tree: t.tree, selection: t.selection, report: t.report}}
}

// newComparison creates the parts that make the plan. If the directory does not exist, h and g may
// be nil.
func (t *Target) newComparison(h history, g *guard) *comparison {
	return &comparison{
		tree: t.tree, selection: t.selection, staging: t.staging, readOnly: t.readOnly, stamps: t.stamps,
		perms: t.perms, report: t.report, options: t.options, record: t.recorder.record, history: h, guard: g,

		plan:    t.plan,
		modes:   &modePlanner{permissions: t.perms, guard: g, update: t.options.Update},
		sources: &sourceFinder{tree: t.tree, plan: t.plan, history: h, public: map[string]bool{"": true}},

		exact: t.options.Delete, linked: make(map[inode]bool), deleted: make(map[string]bool),
	}
}
