package daemon

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/live"
)

// maxShown is the maximum number of this daemon's files that the live page lists.
const maxShown = 200

// liveOverlay is the daemon's read-only implementation of live.Overlay.
type liveOverlay struct{ *Daemon }

// Look returns the overlay as this node sees it.
func (s liveOverlay) Look(ctx context.Context, _ string) (live.View, error) {
	objects := []live.Object{}
	for _, item := range s.index.Items() {
		if len(objects) == maxShown {
			break
		}
		objects = append(objects, live.Object{GUID: item.GUID.String(), Name: filepath.Base(item.Name)})
	}
	return live.Of(ctx, s.node, objects)
}

// Search looks up a file by its ID or, if it is published here, by its name.
func (s liveOverlay) Search(ctx context.Context, _, object string) (live.Search, error) {
	g, err := content.ParseGUID(object)
	if err != nil {
		if g, err = s.named(object); err != nil {
			return live.Search{}, err
		}
	}
	return live.Explain(ctx, s.node, g, content.App)
}

func (s liveOverlay) named(name string) (tapestry.GUID, error) {
	for _, item := range s.index.Items() {
		if item.Name == name || filepath.Base(item.Name) == name {
			return item.GUID, nil
		}
	}
	return tapestry.GUID{}, fmt.Errorf("%q is not a GUID, SHA-256 or CID, nor the name of a file published here", name)
}
