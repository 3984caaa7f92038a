package cache

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// A Version is a blob whose digest nobody may know yet. Machines claim its name as they would claim
// a digest. The holder downloads it, streams it to the others, and then offers a record with the
// digest, by which it is an ordinary blob.
type Version struct {
	Name Digest
	// Size is -1 if it is unknown.
	Size     int64
	Origin   Origin
	OriginID string
	// Known reports whether this machine knows the digest.
	Known func() bool
	// Kind is that of the peers' records for Name, and Learn takes such a record. Peers are not used
	// if Learn is nil.
	Kind  string
	Learn func(record []byte)
	// Begun is called once other clients can follow the download.
	Begun func()
	// Done is called with the result of a download, before its last byte is released.
	Done func(d Digest, size int64)
}

// ErrKnown reports that Version.Known has become true, so that no download is needed.
var ErrKnown = errors.New("the digest of the version is known")

// ServeVersion responds to a GET request for a version that has a size and an origin. It
// returns an error only if it has written nothing.
func (c *Cache) ServeVersion(w http.ResponseWriter, r *http.Request, v Version) error {
	if !c.store.Fits(v.Size) {
		return blobs.ErrNoRoom
	}
	file, body, err := c.store.BeginUnnamed(r.Context(), v.Name)
	if err != nil {
		return err
	}
	defer body.Close()
	e := c.newElection(v, file)
	if file != nil && !c.group.Go(func() { e.end(e.receive(c.group.Context())) }) {
		file.Fail(errClosed)
	}
	if size, err := body.Size(); err != nil {
		return err
	} else if size != v.Size {
		return errSize
	}
	v.Begun()
	rest := &fallbackReader{Reader: body, open: func(at int64) (io.ReadCloser, int64, error) {
		return c.origins.open(r.Context(), e.blob, span{from: at})
	}}
	defer rest.end()
	c.serveContent(w, r, rest)
	if v.Size == 0 {
		_ = body.Await(r.Context(), 0) // It has no last byte to hold back.
	}
	return nil
}

// Arrives reports whether this machine is receiving a version that ServeVersion can follow.
func (c *Cache) Arrives(v Version) bool { return c.store.Arrives(v.Name) }

// FindVersion asks peers for the digest of a version. It returns ErrKnown or ErrNotFound.
func (c *Cache) FindVersion(ctx context.Context, v Version) error {
	if v.Learn == nil {
		return ErrNotFound
	}
	if peers, _ := c.peers.locateWithin(ctx, v.Name, localGrace); c.peers.learn(ctx, v, peers) {
		return ErrKnown
	}
	return ErrNotFound
}

// learn asks peers for the digest of a version, and reports whether it is known.
func (c *peerClient) learn(ctx context.Context, v Version, peers []peer.AddrInfo) bool {
	return c.consult(ctx, peers, v.Name, v.Kind, func(_ peer.AddrInfo, record []byte) bool {
		v.Learn(record)
		return v.Known()
	}) || v.Known()
}

// A Copier stores a blob that the caller receives itself, and that others cannot follow. A nil
// Copier stores nothing.
type Copier struct {
	election *election
	// File has the bytes that Write has accepted, also after End. The caller must close it.
	File *os.File
}

// BeginCopy returns a Copier that calls done with the result, or nil if the blob cannot be stored.
// size is -1 if it is unknown. The caller must call End.
func (c *Cache) BeginCopy(size int64, done func(d Digest, size int64)) *Copier {
	v := Version{Done: done}
	rand.Read(v.Name[:])
	file, body, err := c.store.BeginUnnamed(c.group.Context(), v.Name)
	if err != nil {
		return nil
	}
	if size >= 0 && file.SetSize(size) != nil {
		body.Close()
		file.Fail(blobs.ErrNoRoom)
		return nil
	}
	return &Copier{c.newElection(v, file), body.File()}
}

// Write reports whether the copy goes on.
func (c *Copier) Write(p []byte) bool {
	if c == nil || c.election == nil {
		return false
	}
	_, err := c.election.file.Write(p)
	if err != nil {
		c.End(err)
	}
	return err == nil
}

// End stores the blob if failure is nil, and discards it otherwise. Only its first call counts.
func (c *Copier) End(failure error) {
	if c != nil && c.election != nil {
		c.election.end(failure)
		c.election = nil
	}
}

// An election is the download of a version. It has the claims and the origin of any download.
type election struct {
	*download
	version Version
	begun   bool // clients have the size, and can no longer turn to a digest
}

func (c *Cache) newElection(v Version, file *blobs.Download) *election {
	d := c.downloader.newDownload(Blob{Digest: v.Name, Size: max(v.Size, 0), Origin: v.Origin, OriginID: v.OriginID})
	d.file = file
	return &election{download: d, version: v}
}

// elect returns whether this machine is to use the origin, or else sets e.holder. The error is
// ErrKnown if there is no need for either.
func (e *election) elect(ctx context.Context) (mine bool, err error) {
	v := e.version
	known := func(peers ...peer.AddrInfo) bool {
		return !e.begun && e.peers.learn(ctx, v, peers)
	}
	switch {
	case known():
		return false, ErrKnown
	case v.Learn == nil:
		return true, nil
	}
	if e.holder.ID == "" {
		if peers, _ := e.peers.locateWithin(ctx, v.Name, localGrace); known(peers...) {
			return false, ErrKnown
		}
	} else if _, err := e.sendClaim(ctx, claimRequest{Over: true}); err != nil {
		return false, nil // The root may have failed with the holder. Without one, all would win.
	}
	if e.claim(context.WithoutCancel(ctx)) { // The renewals end with releaseClaim.
		return true, nil
	}
	if known(e.holder) {
		return false, ErrKnown
	}
	return false, nil
}

// receive fills the file from the holder of the claim, or from the origin if this machine is the
// holder or has got nothing for searchTimeout.
func (e *election) receive(ctx context.Context) error {
	defer e.chains.setPosition(e.digest, position{})
	for progress := time.Now(); time.Since(progress) < searchTimeout; {
		mine, err := e.elect(ctx)
		if err != nil {
			return err
		}
		if mine {
			break
		}
		had := e.file.Have()
		err = e.follow(ctx)
		if err == nil || errors.Is(err, blobs.ErrNoRoom) {
			return err
		}
		if e.file.Have() > had {
			progress = time.Now()
		}
		if !job.Sleep(ctx, minInterval) {
			return errClosed
		}
	}
	e.moveTo(position{head: true})
	return e.fromOrigin(ctx)
}

// follow reads the rest of the version from the holder. It excludes a holder that does not respond.
// One that only pauses may be waiting for the origin.
func (e *election) follow(ctx context.Context) error {
	size := e.version.Size
	s, err := e.peers.dial(ctx, e.holder, e.digest, singlePath, span{e.file.Have(), max(size, 1)}, nil)
	if err != nil {
		if r, responded := errors.AsType[*refusal](err); !responded || (e.begun && !r.temporary()) {
			e.excluded.add(e.holder.ID)
		}
		return err
	}
	defer s.close()
	defer context.AfterFunc(ctx, s.close)()
	if s.size != size {
		e.excluded.add(e.holder.ID)
		return errSize
	}
	if err := e.file.SetSize(size); err != nil {
		return err
	}
	e.begun = true
	received := e.peers.counter(e.holder.ID)
	for buf := make([]byte, min(originBuffer, size)); e.file.Have() < size; {
		if err := s.stream.SetReadDeadline(time.Now().Add(requestTimeout)); err != nil {
			return err
		}
		n, err := s.body.Read(buf)
		received.Add(float64(n))
		if _, err := e.file.Write(buf[:n]); err != nil {
			return err
		}
		if err != nil && e.file.Have() < size {
			return err
		}
	}
	return nil
}

// end stores the blob if failure is nil, and ends the download.
func (e *election) end(failure error) {
	if failure == nil {
		d := e.file.Sum()
		failure = e.file.FinishUnnamed(func() {
			e.announcer.reannounceLater(d)
			e.version.Done(d, e.file.Have())
		})
	}
	if failure != nil {
		e.file.Fail(failure)
	}
	e.releaseClaim(failure == nil)
}
