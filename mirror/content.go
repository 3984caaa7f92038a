package mirror

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"io/fs"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// content is a file that a client wants, and how to get it from its origin.
type content struct {
	digest   blobs.Digest
	client   client
	manifest bool
	origin   string // its address there
	header   http.Header
	etag     string // what the client takes for the name of the file
	size     int64  // if not 0, the client may have the file only if it has this size; see grant
	head     bool   // only the headers are needed, so a stored copy is not verified
}

// inRepository is a manifest or blob.
func (m *Mirror) inRepository(repo repository, r *http.Request, kind string, d blobs.Digest) content {
	header := authorizationOf(r)
	if kind == "manifests" {
		header["Accept"] = manifests
	}
	return content{
		digest: d, client: clientOf(repo, r), manifest: kind == "manifests", origin: repo.url(kind + "/sha256:" + d.String()), header: header,
		etag: `"sha256:` + d.String() + `"`, head: r.Method == http.MethodHead && kind != "manifests",
	}
}

// serveIfAdmitted sends a file to a client if admit returns no error.
func (m *Mirror) serveIfAdmitted(w http.ResponseWriter, r *http.Request, c content, admit func(context.Context, *content) error) {
	if m.proxyRange(w, r, c, 0, func() bool { return admit(r.Context(), &c) == nil }) {
		return
	}
	switch err := admit(r.Context(), &c); {
	case directly(err):
		m.sendDirectly(w, r, c)
	case err != nil:
		m.refuse(w, r, c.client.host, err)
	default:
		m.serveContent(w, r, c)
	}
}

// serveContent sends a file to a client.
func (m *Mirror) serveContent(w http.ResponseWriter, r *http.Request, c content) {
	body, err := m.openChecked(r.Context(), c)
	if body != nil {
		defer body.Close()
	}
	media := "application/octet-stream"
	if err == nil && c.manifest {
		media, err = m.readManifest(c, body)
	}
	switch {
	case directly(err):
		m.sendDirectly(w, r, c)
		return
	case err != nil:
		m.refuse(w, r, c.client.host, err)
		return
	}
	w.Header().Set("Content-Type", media)
	w.Header().Set("Docker-Content-Digest", "sha256:"+c.digest.String())
	w.Header().Set("Etag", c.etag)
	var from io.ReadSeeker = body.File() // which the kernel can copy
	if !body.Whole() {
		rest := &unbroken{Reader: body, digest: c.digest, open: func(at int64) (source, error) { return m.askOrigin(r.Context(), c, span{from: at}) }}
		defer rest.end()
		from = rest
	} else if v := m.verifier.pending(c.digest, body); v != nil && isPaced(r, c, body) {
		from = &pacedReader{Reader: body, ctx: r.Context(), verification: v}
	}
	to := &counted{ResponseWriter: w}
	http.ServeContent(to, r, "", time.Time{}, from)
	m.meter.served.Add(float64(to.bytes))
	if to.bytes > 0 && body.Whole() && !isShortRange(r, body) {
		m.verifier.noteTransfer(c.digest)
	}
}

// isPaced reports whether the response to r should follow a running verification of file. Hashing
// starts at byte 0, so a response that starts elsewhere could stall until its client times out.
func isPaced(r *http.Request, c content, file *blobs.Reader) bool {
	ifRange := r.Header.Get("If-Range")
	if r.Header.Get("Range") == "" || ifRange != "" && ifRange != c.etag {
		return true // the response is the whole file
	}
	want, ok := requestedRange(r, file.Have())
	return ok && want.from == 0 && !isShortRange(r, file)
}

// wrongTries is how often a file is tried again whose bytes were wrong.
const wrongTries = 3

// openChecked returns a reader for a file whose size is known. A small file has arrived then, with
// the right bytes. A large one may still turn out to be wrong: waiting for it would take long.
func (m *Mirror) openChecked(ctx context.Context, c content) (body *blobs.Reader, err error) {
	for range wrongTries {
		if body, err = m.open(ctx, c); err != nil {
			return nil, err
		}
		size, failed := body.Size()
		if failed == nil && c.size != 0 && size != c.size {
			m.admitted.grants.Remove(wish{c.client, c.digest, c.manifest})
			return body, errNotContent
		}
		if failed == nil && size <= small && !body.Whole() {
			_, failed = io.Copy(io.Discard, body)
		}
		if failed == nil {
			_, failed = body.Seek(0, io.SeekStart)
		}
		if err = failed; !errors.Is(err, blobs.ErrWrong) {
			break
		}
		body.Close() // the next try asks others
	}
	return body, err
}

// readManifest returns the media type of a manifest, and notes what it names.
func (m *Mirror) readManifest(c content, body *blobs.Reader) (string, error) {
	text, err := io.ReadAll(io.LimitReader(body, maxManifest+1))
	if err != nil {
		return "", err
	}
	media := mediaType(text)
	if media == "" {
		return "", &OriginError{Status: http.StatusNotFound, Text: []byte("it is no manifest")}
	}
	m.admitted.noteManifest(c.client, text)
	_, err = body.Seek(0, io.SeekStart)
	return media, err
}

// unbroken reads a file that is being downloaded. If the disk is full before it has arrived, the
// rest comes from its origin.
type unbroken struct {
	*blobs.Reader
	digest blobs.Digest
	open   func(at int64) (source, error)
	rest   *source
}

// Read reads the next bytes.
func (u *unbroken) Read(b []byte) (int, error) {
	if u.rest != nil {
		return u.rest.Read(b)
	}
	n, err := u.Reader.Read(b)
	if !errors.Is(err, blobs.ErrNoRoom) {
		return n, err
	}
	at, err := u.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	rest, err := u.open(at)
	if err != nil {
		return 0, err
	}
	u.rest = &rest
	hash := sha256.New() // of what the client has got, and then of the rest
	if _, err := io.Copy(hash, io.NewSectionReader(u.File(), 0, at)); err != nil {
		return 0, err
	}
	u.rest.Reader = &verified{from: rest.Reader, left: rest.size - at, hash: hash, want: u.digest}
	return u.rest.Read(b)
}

// verified is the rest of a file. Its last byte comes only if the file has the right digest.
type verified struct {
	from io.Reader
	left int64
	hash hash.Hash
	want blobs.Digest
}

// Read reads the next bytes.
func (v *verified) Read(b []byte) (int, error) {
	if v.left <= 0 || len(b) == 0 {
		return 0, io.EOF
	}
	n, err := v.from.Read(b[:min(int64(len(b)), max(v.left-1, 1))])
	v.hash.Write(b[:n])
	if v.left -= int64(n); v.left == 0 && blobs.Digest(v.hash.Sum(nil)) != v.want {
		return 0, blobs.ErrWrong
	}
	return n, err
}

func (u *unbroken) end() {
	if u.rest != nil {
		u.rest.close()
	}
}

// counted counts the bytes of an answer.
type counted struct {
	http.ResponseWriter
	bytes int64
}

// Write writes a part of the answer.
func (c *counted) Write(b []byte) (int, error) {
	n, err := c.ResponseWriter.Write(b)
	c.bytes += int64(n)
	return n, err
}

// ReadFrom lets the kernel copy a file.
func (c *counted) ReadFrom(r io.Reader) (int64, error) {
	n, err := io.Copy(c.ResponseWriter, r)
	c.bytes += n
	return n, err
}

var errClosed = errors.New("the mirror is being stopped")

// open returns a reader for a file that is here, or that the mirror gets now.
func (m *Mirror) open(ctx context.Context, c content) (*blobs.Reader, error) {
	for {
		var r *blobs.Reader
		var err error
		if c.head {
			r, err = m.find(ctx, c.digest)
		} else {
			r, err = m.findVerified(ctx, c.digest, clientVerifyWait)
		}
		if host, ok := m.arriving.Load(c.digest); err == nil && !r.Whole() && ok && host != c.client.host {
			r.Close()
			return nil, errElsewhere
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return r, err
		}
		l, began, err := m.store.Begin(c.digest)
		if err != nil {
			return nil, err
		}
		if !began { // by somebody else, just now
			continue
		}
		m.arriving.Store(c.digest, c.client.host)
		r, err = m.store.Open(ctx, c.digest)
		if !m.group.Go(func() {
			defer m.arriving.CompareAndDelete(c.digest, c.client.host)
			m.fetch(l, c)
		}) {
			l.Fail(errClosed)
		}
		return r, err
	}
}

// errElsewhere says that a file comes from another origin just now, which may be slow.
var errElsewhere = errors.New("the file comes from another origin")

// directly reports whether a client has to get a file straight from its origin.
func directly(err error) bool {
	return errors.Is(err, blobs.ErrNoRoom) || errors.Is(err, errNoSize) || errors.Is(err, errElsewhere) ||
		errors.Is(err, errUnverified)
}

// sendDirectly sends a file as the origin sends it.
func (m *Mirror) sendDirectly(w http.ResponseWriter, r *http.Request, c content) {
	got, err := m.origins.ask(r.Context(), directRequest(r, c))
	if err != nil {
		m.refuse(w, r, c.client.host, err)
		return
	}
	m.relay(w, r, c, got)
}

// directRequest returns the request to the origin that corresponds to r.
func directRequest(r *http.Request, c content) question {
	header := c.header.Clone()
	if part := r.Header.Get("Range"); part != "" {
		header.Set("Range", part)
	}
	return question{method: r.Method, at: c.origin, header: header}
}

// relay copies the origin's response to the client, and closes its body.
func (m *Mirror) relay(w http.ResponseWriter, r *http.Request, c content, got *http.Response) {
	defer got.Body.Close()
	passHeaders(w.Header(), got.Header)
	w.Header().Set("Docker-Content-Digest", "sha256:"+c.digest.String())
	w.Header().Set("Etag", c.etag) // that of a hub's storage server is the Xet hash
	w.WriteHeader(got.StatusCode)
	to := &counted{ResponseWriter: w}
	var err error
	if got.StatusCode == http.StatusOK && r.Method == http.MethodGet {
		err = copyChecked(to, got.Body, got.ContentLength, c.digest)
	} else {
		_, err = io.Copy(to, got.Body)
	}
	m.meter.received.WithLabelValues(fromOrigin).Add(float64(to.bytes))
	m.meter.served.Add(float64(to.bytes))
	if err != nil && r.Context().Err() == nil {
		logger.Infow("a file did not arrive from its origin", "sha256", c.digest, "error", err)
		panic(http.ErrAbortHandler) // else the client would take the rest for the whole
	}
}

// copyChecked copies a file, but its last byte only if the digest is right. If the size is unknown
// (-1), it copies all: such a client sees whether an answer was cut off.
func copyChecked(to io.Writer, from io.Reader, size int64, want blobs.Digest) (err error) {
	hash := sha256.New()
	if both := io.MultiWriter(to, hash); size < 0 {
		_, err = io.Copy(both, from)
	} else {
		_, err = io.CopyN(both, from, max(size-1, 0))
	}
	if err != nil {
		return err
	}
	last, err := io.ReadAll(from)
	if err != nil {
		return err
	}
	if hash.Write(last); blobs.Digest(hash.Sum(nil)) != want {
		return blobs.ErrWrong
	}
	_, err = to.Write(last)
	return err
}

// refuse tells a client why it does not get something, in the origin's own words if it has said so.
func (m *Mirror) refuse(w http.ResponseWriter, r *http.Request, host string, err error) {
	var said *OriginError
	switch {
	case errors.As(err, &said):
		m.meter.refused.WithLabelValues(host, http.StatusText(said.Status)).Inc()
		passHeaders(w.Header(), said.Header)
		w.Header().Del("Content-Length")
		w.WriteHeader(said.Status)
		w.Write(said.Text)
	case r.Context().Err() != nil: // the client has hung up
	default:
		m.meter.refused.WithLabelValues(host, "no answer").Inc()
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}
