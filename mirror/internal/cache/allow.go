package cache

import (
	"context"
	"errors"
	"io"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// errNotAllowed reports that Blob.Allow has rejected the local copy.
var errNotAllowed = errors.New("the local copy may not be used for this request")

// A Copy describes bytes of a blob that do not come from its origin.
type Copy struct {
	Peer, Shared bool  // if neither, the copy is in the cache's own store
	Partial      bool  // local and incomplete
	Size         int64 // as the holder claims; 0 if unknown
	// Record returns a record of the peer (Config.Records). It is nil for a local copy.
	Record func(ctx context.Context, kind string) ([]byte, error)
	// ReadAt fills p with unverified bytes. It may fail if they have not arrived yet.
	ReadAt func(ctx context.Context, p []byte, off int64) error
}

// IsLocal is a [Blob.Allow] that rejects the copies of peers.
func IsLocal(_ context.Context, c Copy) bool { return !c.Peer }

// LocalBlob describes a blob that must come from neither an origin nor a peer.
func LocalBlob(d Digest) Blob { return Blob{Digest: d, Allow: IsLocal} }

// allowLocal returns file if b.Allow accepts it, or else a shared copy that it accepts. It closes
// file unless it returns it.
func (dl *downloader) allowLocal(ctx context.Context, b Blob, file *blobs.Reader) (*blobs.Reader, error) {
	if b.Allow == nil {
		return file, nil
	}
	size, err := file.Size()
	if err != nil {
		file.Close()
		return nil, err
	}
	shared := dl.local.shared.owns(b.Digest, file)
	if b.Allow(ctx, Copy{Shared: shared, Partial: !file.Whole(), Size: size, ReadAt: localReadAt(file)}) {
		return file, nil
	}
	file.Close()
	if !shared {
		if file, err := dl.verifier.findVerified(ctx, b.Digest, clientVerifyWait, dl.local.findShared, (*verification).due); err == nil && dl.local.shared.owns(b.Digest, file) {
			return dl.allowLocal(ctx, b, file)
		} else if err == nil {
			file.Close()
		}
	}
	return nil, errNotAllowed
}

// allowUnfinished reports whether a download for b may continue an interrupted one, if any.
// It returns the version that it has accepted.
func (in *inventory) allowUnfinished(ctx context.Context, b Blob) (accepted blobs.Stamp, ok bool) {
	file, err := in.store.OpenUnfinished(b.Digest)
	if err != nil {
		return accepted, true
	}
	defer file.Close()
	return file.Stamp(), b.Allow == nil || file.Have() == 0 || b.Allow(ctx, Copy{Partial: true, ReadAt: localReadAt(file)})
}

// otherUnfinished reports whether an interrupted download has left anything but accepted.
func (in *inventory) otherUnfinished(d Digest, accepted blobs.Stamp) bool {
	file, err := in.store.OpenUnfinished(d)
	if err != nil {
		return false
	}
	defer file.Close()
	return file.Have() > 0 && !file.Stamp().Equal(accepted)
}

func localReadAt(file *blobs.Reader) func(context.Context, []byte, int64) error {
	return func(ctx context.Context, p []byte, off int64) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if err := file.Await(ctx, off+int64(len(p))-1); err != nil {
			return err
		}
		_, err := io.ReadFull(io.NewSectionReader(file.File(), off, int64(len(p))), p)
		return err
	}
}
