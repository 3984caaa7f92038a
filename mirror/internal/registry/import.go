package registry

import (
	"context"
	"maps"
	"net/http"
	"strconv"
	"time"

	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/containerd"
	"github.com/tapestry-dolr/tapestry/mirror/internal/gate"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// importInterval is how often containerd's images are listed.
const importInterval = 2 * time.Second

// ImportTags stores the tags of the images in those of dirs that are containerd's content store, as
// if their registries had resolved them, until ctx is done. It is for an offline mirror.
func ImportTags(ctx context.Context, g *gate.Gate, dirs []string, tempDir string) {
	var stores []*containerd.Images
	for _, dir := range dirs {
		if images := containerd.Open(dir, tempDir); images != nil {
			stores = append(stores, images)
		}
	}
	var known map[string]ocispec.Descriptor
	for warned := false; len(stores) > 0; {
		current := map[string]ocispec.Descriptor{}
		for _, images := range stores {
			tags, err := images.Tags()
			if err != nil && !warned {
				logger.Warnw("cannot read containerd's images, so they are served by digest only", "error", err)
				warned = true
			}
			maps.Copy(current, tags)
		}
		for name := range known {
			if _, ok := current[name]; !ok {
				importTag(g, name, nil)
			}
		}
		for name, target := range current {
			if known[name].Digest != target.Digest {
				importTag(g, name, &target)
			}
		}
		if known = current; !job.Sleep(ctx, importInterval) {
			return
		}
	}
}

// importTag stores the target of an image's name, or removes it if target is nil.
func importTag(g *gate.Gate, name string, target *ocispec.Descriptor) {
	ref, err := reference.ParseNormalizedNamed(name)
	tagged, ok := ref.(reference.NamedTagged)
	if err != nil || !ok || digestForm.MatchString(name) {
		return
	}
	host, err := origin.ParseHost(reference.Domain(ref))
	if err != nil {
		return
	}
	var r responses.Response
	if target != nil {
		r = responses.Response{Status: http.StatusOK, Header: http.Header{
			"Docker-Content-Digest": {target.Digest.String()}, "Content-Type": {target.MediaType},
			"Content-Length": {strconv.FormatInt(target.Size, 10)},
		}}
	}
	g.Import(tagKey(origin.Repository{Host: host, Name: reference.Path(ref)}, tagged.Tag()), r)
}
