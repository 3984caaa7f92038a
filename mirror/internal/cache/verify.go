package cache

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// Hashing a file costs many times as much CPU as sending it, so a stored file is verified only when
// there is a reason: it is used for the first time since the start, its stamp has changed, or it is
// requested again soon after a transfer, as by a client that has rejected it. Peers report
// corruption explicitly.

const (
	// clientVerifyWait and peerVerifyWait are how long after its start a verification may delay a
	// response. Hub clients time out after ten seconds, and peers after requestTimeout.
	clientVerifyWait = 3 * time.Second
	peerVerifyWait   = 500 * time.Millisecond
	// retryWindow is how long after a transfer another request counts as a possible retry.
	retryWindow = 15 * time.Minute
	// minVerifyInterval and maxVerifyInterval bound the backoff between verifications that are due
	// to possible retries. Without it, a popular file would be hashed on every hit.
	minVerifyInterval = time.Minute
	maxVerifyInterval = time.Hour
	// verificationTTL is how long a result is valid. It helps clients that retry only rarely.
	verificationTTL  = 7 * 24 * time.Hour
	maxVerifications = 100_000
	// maxHashing is how many verifications may read and hash at the same time.
	maxHashing = 2
)

// verifier tracks the latest verification of each stored or shared file.
type verifier struct {
	local    *inventory
	group    *job.Group
	withdraw func([]Digest) // called after a corrupt file has been evicted

	mu     sync.Mutex
	latest lru.Cache[blobs.Digest, *verification]
	slots  chan struct{} // semaphore with capacity maxHashing
}

func newVerifier(local *inventory, group *job.Group, withdraw func([]Digest)) *verifier {
	return &verifier{
		local: local, group: group, withdraw: withdraw,
		latest: lru.MustNew[Digest, *verification](maxVerifications),
		slots:  make(chan struct{}, maxHashing),
	}
}

// verification is one check of one version of a file against its digest.
type verification struct {
	stamp    blobs.Stamp
	started  time.Time
	interval time.Duration // until a possible retry may cause the next verification
	states   *blobs.States // computed so far; nil if the download was the verification
	expected *blobs.States // stored with the file; nil if there are none
	done     chan struct{}

	// Valid after done is closed.
	finished time.Time
	err      error

	// Guarded by verifier.mu.
	transferred time.Time // end of the latest transfer
	reported    bool      // a peer has received corrupt data
}

func (v *verification) running() bool {
	select {
	case <-v.done:
		return false
	default:
		return true
	}
}

// due reports whether the file should be verified again. The caller holds verifier.mu.
func (v *verification) due() bool {
	if v.running() {
		return false
	}
	age := time.Since(v.finished)
	possibleRetry := age >= v.interval && time.Since(v.transferred) < retryWindow
	return v.err != nil || age >= verificationTTL || possibleRetry
}

// dueForPeer is like due for a peer that verifies what it receives and reports corruption, so that
// its request is not a sign of a retry.
func (v *verification) dueForPeer() bool {
	return v.due() && (v.reported || v.err != nil || time.Since(v.finished) >= verificationTTL)
}

// noteCorruption records a peer's report about a file, and verifies the file if the backoff allows.
func (f *verifier) noteCorruption(ctx context.Context, d Digest) {
	f.mu.Lock()
	if v, ok := f.latest.Peek(d); ok {
		v.transferred, v.reported = time.Now(), true
	}
	f.mu.Unlock()
	if file, err := f.findVerified(ctx, d, 0, f.local.findPublic, (*verification).due); err == nil {
		file.Close()
	}
}

// noteTransfer records that a file was sent to a client.
func (f *verifier) noteTransfer(d blobs.Digest) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if v, ok := f.latest.Peek(d); ok {
		v.transferred = time.Now()
	}
}

// pending returns the verification of file if it is running or has failed, and otherwise nil.
func (f *verifier) pending(d blobs.Digest, file *blobs.Reader) *verification {
	if v, ok := f.latest.Peek(d); ok && v.stamp.Equal(file.Stamp()) && (v.running() || v.err != nil) {
		return v
	}
	return nil
}

// findVerified calls find, and verifies a whole file if that is due. A corrupt file is evicted and
// counts as missing. A verification that takes longer than wait continues in the background.
func (f *verifier) findVerified(ctx context.Context, d blobs.Digest, wait time.Duration, find func(context.Context, Digest) (*blobs.Reader, error), due func(*verification) bool) (*blobs.Reader, error) {
	for range 2 { // the cache and a shared directory may both have a copy
		file, err := find(ctx, d)
		if err != nil || !file.Whole() {
			return file, err
		}
		v := f.verifyIf(d, file, due)
		if v.running() {
			select {
			case <-v.done:
			case <-ctx.Done():
			case <-time.After(time.Until(v.started.Add(wait))):
			}
		}
		if v.running() || v.err == nil {
			return file, nil
		}
		file.Close()
		if !errors.Is(v.err, blobs.ErrWrong) && !errors.Is(v.err, fs.ErrNotExist) {
			return nil, v.err
		}
	}
	return nil, fs.ErrNotExist
}

// verifyIf returns the latest verification of a whole file. It starts one if there is none for this
// version of the file, or if again returns true.
func (f *verifier) verifyIf(d blobs.Digest, file *blobs.Reader, again func(*verification) bool) *verification {
	f.mu.Lock()
	defer f.mu.Unlock()
	stamp := file.Stamp()
	v := &verification{stamp: stamp, started: time.Now(), interval: minVerifyInterval, done: make(chan struct{})}
	last, ok := f.latest.Get(d)
	ok = ok && last.stamp.Equal(stamp)
	if !ok && !stamp.Downloaded().IsZero() {
		last, ok = &verification{stamp: stamp, interval: minVerifyInterval, done: make(chan struct{}), finished: stamp.Downloaded()}, true
		close(last.done)
		f.latest.Add(d, last)
	}
	if ok && !again(last) {
		return last
	}
	if ok && time.Since(last.transferred) < retryWindow {
		v.interval = min(2*last.interval, maxVerifyInterval)
	}
	v.states = blobs.NewStates()
	v.expected, _ = f.local.store.States(d) // nil if they are missing or unreadable
	f.latest.Add(d, v)
	path := file.File().Name()
	if info, err := file.File().Stat(); err != nil {
		v.finish(err)
	} else if !f.group.Go(func() { f.verify(d, path, info, v) }) {
		v.finish(errClosed)
	}
	return v
}

func (v *verification) finish(err error) {
	v.finished, v.err = time.Now(), err
	v.states.End(cmp.Or(err, io.EOF))
	close(v.done)
}

// verify hashes the file at path. It evicts a corrupt file, and repairs the states of a valid one.
// A file that cannot be opened, or is no longer the one that info describes, is not corrupt.
func (f *verifier) verify(d blobs.Digest, path string, info fs.FileInfo, v *verification) {
	file, err := openSame(path, info)
	if err != nil {
		v.finish(err)
		return
	}
	r := f.withSlot(file)
	err = blobs.ReadStates(v.states, r, d)
	r.release()
	file.Close()
	switch {
	case err == nil:
		intact := v.expected != nil && v.states.CommonPrefix(v.expected, 0) == v.states.Len()
		if !intact && f.local.store.Has(d) {
			_ = f.local.store.KeepStates(d, v.states) // after a failure, statesOf returns v.states
		}
		v.finish(nil)
	case f.group.Context().Err() != nil:
		v.finish(errClosed)
	default: // a digest mismatch or a read error
		logger.Warnw("stored file is corrupt and will be fetched again", "path", path, "error", err)
		f.local.store.Evict(d, v.stamp)
		f.local.shared.ignore(d, path, v.stamp)
		v.finish(blobs.ErrWrong)
		f.withdraw([]blobs.Digest{d})
	}
}

// withSlot returns a reader that counts towards maxHashing. The caller must release it.
func (f *verifier) withSlot(from io.Reader) *slotReader {
	return &slotReader{ctx: f.group.Context(), from: from, slots: f.slots}
}

// pause takes all slots until resume is called.
func (f *verifier) pause() (resume func()) {
	for range maxHashing {
		f.slots <- struct{}{}
	}
	return func() {
		for range maxHashing {
			<-f.slots
		}
	}
}

// slotReader holds a slot while its caller reads and hashes, and fails once its context is done.
// It queues again after each part, so that a large file does not stall the responses that follow
// other verifications.
type slotReader struct {
	ctx   context.Context
	from  io.Reader
	slots chan struct{}
	held  bool
	read  int // bytes since the slot was acquired
}

func (r *slotReader) release() {
	if r.held {
		<-r.slots
		r.held, r.read = false, 0
	}
}

// Read implements io.Reader.
func (r *slotReader) Read(b []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	if r.read >= blobs.PartSize {
		r.release()
	}
	if !r.held {
		select {
		case r.slots <- struct{}{}:
			r.held = true
		case <-r.ctx.Done():
			return 0, r.ctx.Err()
		}
	}
	n, err := r.from.Read(b)
	r.read += n
	return n, err
}

// pacedReader reads a whole file no faster than its verification. It returns a part once the part
// has been hashed and matches the stored states, if there are any. The last part, and everything
// after a mismatch, is returned only if the digest is correct.
//
// A range may lie far ahead of the verification. Its parts are therefore checked against the stored
// states on their own. If there are none, a range waits for the end of the verification.
type pacedReader struct {
	*blobs.Reader
	ctx          context.Context
	verification *verification
	digest       Digest
	ranged       bool
	checked      int // 1 + the part that was last checked on its own
	matching     int // number of parts that are known to match the stored states
}

// Read implements io.Reader.
func (r *pacedReader) Read(b []byte) (int, error) {
	at, err := r.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	limit := (at/blobs.PartSize+1)*blobs.PartSize - at
	if v := r.verification; !r.awaitPart(int(at / blobs.PartSize)) {
		select {
		case <-v.done:
		case <-r.ctx.Done():
			return 0, context.Cause(r.ctx)
		}
		if v.err != nil {
			return 0, v.err
		}
		limit = math.MaxInt64
	}
	return r.Reader.Read(b[:min(int64(len(b)), limit)])
}

// awaitPart waits until a part has been hashed, and reports whether it may be returned before the
// verification has finished.
func (r *pacedReader) awaitPart(part int) bool {
	v := r.verification
	if r.ranged {
		return v.running() && v.expected != nil && r.checkPart(part)
	}
	if part+1 >= blobs.Parts(r.Have()) {
		return false
	}
	if _, err := v.states.After(r.ctx, part+1); err != nil {
		return false
	}
	if v.expected == nil {
		return v.running()
	}
	r.matching = v.states.CommonPrefix(v.expected, r.matching)
	return part < r.matching
}

// checkPart reports whether a part matches the stored states.
func (r *pacedReader) checkPart(part int) bool {
	if r.checked == part+1 {
		return true
	}
	offset := int64(part) * blobs.PartSize
	data := make([]byte, max(min(blobs.PartSize, r.Have()-offset), 0))
	if _, err := r.File().ReadAt(data, offset); err != nil || !r.verification.expected.Leads(part, data, r.Have(), r.digest) {
		return false
	}
	r.checked = part + 1
	return true
}
