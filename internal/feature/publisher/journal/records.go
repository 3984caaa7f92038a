package journal

import (
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Records lists, by application, the objects that a journal held when it was opened. There may be
// millions.
type Records struct {
	Published map[string][]idspace.ID
	Withdrawn map[string][]idspace.ID
	Segments  []catalog.Contents // further published objects
}

// Len returns the number of objects, without those of the segments.
func (r *Records) Len() (count int) {
	for _, of := range []map[string][]idspace.ID{r.Published, r.Withdrawn} {
		for _, ids := range of { // unordered: only the sum matters
			count += len(ids)
		}
	}
	return count
}

func newRecords() *Records {
	return &Records{Published: make(map[string][]idspace.ID), Withdrawn: make(map[string][]idspace.ID)}
}

func (r *Records) add(record Record) {
	of := r.Published
	if record.State == Withdrawn {
		of = r.Withdrawn
	}
	of[record.App] = append(of[record.App], record.GUID)
}
