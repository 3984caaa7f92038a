package origin

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// maxSpan is the number of bytes requested at once. The Hugging Face CDN rejects requests for more
	// than 50 GB.
	maxSpan = 16 << 30
	// maxAttempts is the number of consecutive requests without progress after which a download fails.
	maxAttempts = 4
	// stallTimeout is how long an origin may pause before the download reconnects. It doubles with
	// each attempt without progress.
	stallTimeout = 30 * time.Second
	// maxUnsized is the size up to which a response without a length is buffered to learn its length.
	maxUnsized = 4 << 20
	// minBulk is the length from which a download gets a connection of its own.
	minBulk = 1 << 20
)

// Download reads a range of a file from its origin, and resumes after interruptions.
type Download struct {
	// Size is the size of the whole file, or -1 if the origin does not report it.
	Size int64

	ctx        context.Context
	client     *Client
	request    Request
	next, end  int64            // end is 0 while the size is unknown
	body       io.Reader        // nil between requests
	prefix     io.LimitedReader // the part of body before next
	attempts   int              // since the last progress
	cancel     context.CancelFunc
	bodyCancel context.CancelFunc
}

// Open starts to download the bytes from one offset up to another, or to the end if that is 0. The
// size of the file is 0 if it is unknown.
func (c *Client) Open(ctx context.Context, q Request, from, to, size int64) (*Download, error) {
	if cmp.Or(to, size)-from >= minBulk {
		ctx = context.WithValue(ctx, bulkKey{}, true)
	}
	ctx, cancel := context.WithCancel(ctx)
	q.Method, q.Download = http.MethodGet, true
	d := &Download{Size: size, ctx: ctx, cancel: cancel, client: c, request: q, next: from, end: to}
	if err := d.connect(true); err != nil {
		cancel()
		return nil, err
	}
	return d, nil
}

// rangeHeader returns the Range header for the next request, or "" for the whole file.
func (d *Download) rangeHeader() string {
	end := cmp.Or(d.end, d.Size)
	switch {
	case end-d.next > maxSpan:
		return fmt.Sprintf("bytes=%d-%d", d.next, d.next+maxSpan-1)
	case d.end > 0 && (d.next > 0 || d.end != d.Size):
		return fmt.Sprintf("bytes=%d-%d", d.next, d.end-1)
	case d.next > 0:
		return fmt.Sprintf("bytes=%d-", d.next)
	}
	return ""
}

// connect requests the bytes from d.next on. The first response determines the size.
func (d *Download) connect(first bool) error {
	q := d.request
	if q.Header = q.Header.Clone(); q.Header == nil {
		q.Header = http.Header{}
	}
	if spec := d.rangeHeader(); spec != "" {
		q.Header.Set("Range", spec)
	}
	ctx, cancel := context.WithCancel(d.ctx)
	resp, err := q.Begun, error(nil)
	if resp == nil || !first {
		resp, err = d.client.Do(ctx, q)
	}
	if err != nil {
		cancel()
		return err
	}
	d.body, d.bodyCancel = resp.Body, cancel
	context.AfterFunc(ctx, func() { resp.Body.Close() })
	if q.Verify != nil {
		if err := q.Verify(resp); err != nil {
			d.disconnect()
			return err
		}
	}
	size, err := d.position(resp)
	if err == nil && !first && size != d.Size && d.Size >= 0 {
		err = fmt.Errorf("the size changed from %d to %d bytes: %w", d.Size, size, ErrNotContent)
	}
	if err != nil {
		d.disconnect()
		return err
	}
	if d.Size = size; size >= 0 && (d.end == 0 || d.end > size) {
		d.end = size
	}
	return nil
}

// position finds d.next in the body of resp, and returns the size of the whole file.
func (d *Download) position(resp *http.Response) (size int64, err error) {
	var start int64
	switch {
	case resp.StatusCode == http.StatusPartialContent:
		var ok bool
		if start, size, ok = ContentRange(resp.Header); !ok || start > d.next {
			return 0, fmt.Errorf("unexpected Content-Range %q: %w", resp.Header.Get("Content-Range"), ErrNotContent)
		}
	case resp.StatusCode != http.StatusOK:
		return 0, ErrNotContent
	default:
		size = resp.ContentLength
	}
	if size < 0 && d.Size > 0 {
		size = d.Size
	}
	if size < 0 {
		all, err := io.ReadAll(io.LimitReader(readerFunc(d.readBody), maxUnsized+1))
		if err != nil {
			return 0, err
		}
		if d.body = io.MultiReader(bytes.NewReader(all), resp.Body); len(all) <= maxUnsized && resp.StatusCode == http.StatusOK {
			size = int64(len(all))
		}
	}
	if size >= 0 && d.next > size {
		return 0, &Error{Status: http.StatusRequestedRangeNotSatisfiable, Header: http.Header{"Content-Range": {fmt.Sprintf("bytes */%d", size)}}}
	}
	d.prefix = io.LimitedReader{R: readerFunc(d.readBody), N: d.next - start}
	return size, nil
}

// Prefix returns the bytes that an origin sends before the requested ones if it ignores ranges.
// Read discards those that the caller has not read.
func (d *Download) Prefix() *io.LimitedReader { return &d.prefix }

// ContentRange returns the first offset of a 206 response and the size of the whole file, which is
// -1 if the origin does not report it.
func ContentRange(header http.Header) (start, size int64, ok bool) {
	var last int64
	n, _ := fmt.Sscanf(header.Get("Content-Range"), "bytes %d-%d/%d", &start, &last, &size)
	if n == 2 {
		size = -1
	}
	return start, size, n >= 2 && start >= 0
}

type readerFunc func([]byte) (int, error)

// Read implements io.Reader.
func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// readBody reads from the current response, and aborts it if the origin stalls.
func (d *Download) readBody(p []byte) (int, error) {
	defer time.AfterFunc(stallTimeout<<d.attempts, d.bodyCancel).Stop()
	return d.body.Read(p)
}

// Read implements io.Reader.
func (d *Download) Read(p []byte) (int, error) {
	if d.end > 0 || d.Size == 0 {
		if d.next >= d.end {
			return 0, io.EOF
		}
		p = p[:min(int64(len(p)), d.end-d.next)]
	}
	for len(p) > 0 {
		var err error
		if d.body == nil {
			err = d.connect(false)
		}
		if err == nil && d.prefix.N > 0 {
			if _, err = io.CopyN(io.Discard, &d.prefix, d.prefix.N); err != nil {
				d.disconnect()
			}
		}
		if err == nil {
			var n int
			if n, err = d.readBody(p); err == io.EOF && d.Size < 0 {
				return n, err
			}
			if err != nil {
				d.disconnect()
			}
			if n > 0 {
				d.next, d.attempts = d.next+int64(n), 0
				return n, nil
			}
			if err == nil {
				continue
			}
		}
		delay := time.Duration(d.attempts*d.attempts) * 250 * time.Millisecond
		if d.attempts++; d.attempts == maxAttempts || d.ctx.Err() != nil || !Unavailable(err) || !job.Sleep(d.ctx, delay) {
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return 0, fmt.Errorf("download interrupted after %d of %d bytes: %w", d.next, d.Size, err)
		}
	}
	return 0, nil
}

func (d *Download) disconnect() {
	d.bodyCancel()
	d.body = nil
}

// Close ends the download. It may be called during a Read, which it interrupts.
func (d *Download) Close() error {
	d.cancel()
	return nil
}
