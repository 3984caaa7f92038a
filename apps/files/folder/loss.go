package folder

import "fmt"

// An Amount is a number of files and links, and the size of the files in bytes.
type Amount struct {
	Files int
	Size  int64
}

func (a *Amount) add(o *occupant) {
	a.Files++
	if o.mode.IsRegular() {
		a.Size += o.size
	}
}

// A LossError reports that an update would delete more than half of a copy's files or bytes.
type LossError struct {
	Lost, Total Amount
	First       string // the path of a lost file
}

// Error gives the amounts.
func (e *LossError) Error() string {
	return fmt.Sprintf("the update would delete %d of the copy's %d files, such as %q, and %d of its %d bytes",
		e.Lost.Files, e.Total.Files, e.First, e.Lost.Size, e.Total.Size)
}

// checkPlan returns an error if the plan has conflicts, or lacks the consent that it needs. An
// interrupted switch has passed this check before it began.
func (t *Target) checkPlan() error {
	if err := t.plan.conflicts.orNil(); err != nil || !t.options.Update || t.options.Delete || t.recorder.resumes() {
		return err
	}
	loss := t.loss()
	switch {
	case loss.Lost.Files <= loss.Total.Files/2 && loss.Lost.Size <= loss.Total.Size/2:
		return nil
	case t.options.Confirm == nil:
		return loss
	}
	return t.options.Confirm(loss)
}

// loss measures the files and links that the plan deletes, or replaces with another kind of entry,
// and whose content the version does not have at another path. Options.Force is the consent for
// the user's files that are in the way.
func (t *Target) loss() *LossError {
	loss := &LossError{Total: t.plan.held}
	outgoing := t.plan.outgoing()
	type content struct {
		sum    [32]byte
		target string
	}
	survives := make(map[content]bool, len(outgoing))
	for _, o := range outgoing {
		survives[content{o.sum, o.target}] = false
	}
	for _, e := range t.selection.entries {
		c := content{e.SHA256, e.Target}
		if _, ok := survives[c]; ok && e.Kind != Dir {
			survives[c] = true
		}
	}
	for _, o := range outgoing {
		e := t.selection.entryAt(o.path)
		isRewritten := e != nil && e.Kind != Dir && (e.Kind == File) == o.mode.IsRegular()
		if o.mode.IsDir() || o.forced || isRewritten || survives[content{o.sum, o.target}] {
			continue
		}
		if loss.First == "" {
			loss.First = o.path
		}
		loss.Lost.add(o)
	}
	return loss
}
