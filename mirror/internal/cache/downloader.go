package cache

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"sync"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A downloader opens blobs for clients, and starts the downloads of those that are missing.
type downloader struct {
	local     *inventory
	verifier  *verifier
	announcer *announcer
	peers     *peerClient
	origins   *originClient
	segmenter *segmenter
	chains    *chains
	group     *job.Group

	arriving sync.Map        // Digest to the OriginID of its download
	starting [256]sync.Mutex // by the first byte of a digest; serializes Blob.Started

	// All downloads share these.
	sources       transfer.Referee // how peers and origins have performed
	waste         budget
	peerDownloads atomic.Int32 // number of downloads from peers
}

// open returns a reader for a blob, and starts a download if there is no copy. If verify is set, a
// stored copy is verified when that is due.
func (dl *downloader) open(ctx context.Context, b Blob, verify bool) (*blobs.Reader, error) {
	for {
		var r *blobs.Reader
		var err error
		if verify {
			r, err = dl.verifier.findVerified(ctx, b.Digest, clientVerifyWait, dl.local.find, (*verification).due)
		} else {
			r, err = dl.local.find(ctx, b.Digest)
		}
		if err == nil && r.Transient() { // its pace is set by another client
			r.Close()
			return nil, blobs.ErrNoRoom
		}
		id, known := dl.arriving.Load(b.Digest)
		otherOrigin := err == nil && !r.Whole() && b.Origin != nil && id != b.OriginID
		if otherOrigin && r.Verified() {
			// An earlier client may have all of the blob already, so this one must find it stored.
			_ = r.Await(ctx, math.MaxInt64) // After a failed sync, the next pass starts a download.
			r.Close()
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			continue
		}
		if otherOrigin && known {
			r.Close()
			return nil, errOtherOrigin
		}
		if err == nil {
			return dl.allowLocal(ctx, b, r)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if r, err = dl.start(ctx, b, false); !errors.Is(err, fs.ErrExist) {
			return r, err
		}
	}
}

// openSized is like open, but waits for the size, and for all of a small blob.
func (dl *downloader) openSized(ctx context.Context, b Blob, verify bool) (file *blobs.Reader, size int64, err error) {
	for range maxAttempts {
		if file, err = dl.open(ctx, b, verify); err != nil {
			if errors.Is(err, blobs.ErrWrong) || (errors.Is(err, ErrNotFound) && b.Origin != nil) {
				continue
			}
			return nil, 0, err
		}
		if size, err = file.Size(); err == nil {
			err = b.checkSize(size)
		}
		if err == nil && size <= small && !file.Whole() {
			if _, err = io.Copy(io.Discard, file); err == nil {
				_, err = file.Seek(0, io.SeekStart)
			}
		}
		if err == nil {
			return file, size, nil
		}
		file.Close()
		// ErrNotFound is the result of another request's download, which had no origin.
		if !errors.Is(err, blobs.ErrWrong) && (!errors.Is(err, ErrNotFound) || b.Origin == nil) {
			break
		}
	}
	return nil, 0, err
}

// prefetch starts the download of a blob, unless it is stored or in progress.
func (dl *downloader) prefetch(ctx context.Context, b Blob) {
	if file, err := dl.open(ctx, b, false); err == nil {
		file.Close()
	}
}

// start starts a download and returns a reader for it. The error is fs.ErrExist if another request
// was faster.
func (dl *downloader) start(ctx context.Context, b Blob, transient bool) (*blobs.Reader, error) {
	accepted, ok := dl.local.allowUnfinished(ctx, b)
	lock := &dl.starting[b.Digest[0]]
	lock.Lock()
	defer lock.Unlock()
	if dl.local.store.Arrives(b.Digest) || dl.local.store.Has(b.Digest) {
		return nil, fs.ErrExist
	}
	if !ok {
		return nil, errNotAllowed
	}
	if dl.local.otherUnfinished(b.Digest, accepted) {
		return nil, fs.ErrExist
	}
	if b.Started != nil {
		b.Started()
	}
	l, r, err := dl.begin(ctx, b, transient)
	if err != nil {
		return nil, err
	}
	if dl.arriving.Delete(b.Digest); b.Origin != nil {
		dl.arriving.Store(b.Digest, b.OriginID)
	}
	if !dl.group.Go(func() {
		defer dl.arriving.CompareAndDelete(b.Digest, b.OriginID)
		dl.fetch(l, b)
	}) {
		l.Fail(errClosed)
	}
	return r, nil
}

func (dl *downloader) begin(ctx context.Context, b Blob, transient bool) (*blobs.Download, *blobs.Reader, error) {
	if transient {
		return dl.beginTransient(ctx, b)
	}
	l, began, err := dl.local.store.Begin(b.Digest)
	if err != nil || !began {
		return nil, nil, cmp.Or(err, fs.ErrExist)
	}
	r, err := dl.local.store.Open(ctx, b.Digest)
	if err != nil {
		l.Fail(err)
	}
	return l, r, err
}

// fetch downloads a blob into file, and ends that download. It continues if the client hangs up,
// because peers may want the blob too.
func (dl *downloader) fetch(file *blobs.Download, b Blob) {
	transient := dl.local.store.IsTransient(b.Digest)
	if !b.isTiny() { // Until a tiny blob is complete, its claim leads to it.
		dl.announcer.reannounceLater(b.Digest)
	}
	var err error
	for attempt := 1; ; attempt++ {
		originOnly := attempt == maxAttempts && b.Origin != nil
		d := dl.newDownload(b)
		d.file, d.transient = file, transient
		d.originOnly, d.distrust = originOnly, originOnly
		err = d.run(dl.group.Context())
		if !errors.Is(err, blobs.ErrWrong) || attempt == maxAttempts || file.Restart() != nil {
			break
		}
	}
	if errors.Is(err, blobs.ErrWrong) && b.Wrong != nil {
		b.Wrong()
	}
	if err != nil {
		file.Fail(err)
		logger.Infow("download failed", "sha256", b.Digest, "error", err)
	}
	if transient {
		dl.announcer.withdraw([]Digest{b.Digest})
	} else if err != nil {
		dl.announcer.reannounce(b.Digest)
	} else if b.isTiny() {
		dl.announcer.reannounceLater(b.Digest)
	}
}

// newDownload returns a download without a file, which can only search for peers.
func (dl *downloader) newDownload(b Blob) *download {
	return &download{downloader: dl, blob: b, digest: b.Digest}
}

// wholeOnPeer reports whether a peer has all of a blob, and may be used.
func (dl *downloader) wholeOnPeer(ctx context.Context, b Blob) bool {
	search := dl.newDownload(b)
	search.lookUp(ctx, localGrace)
	return search.anyWhole(ctx, search.known)
}
