package fromlist

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"regexp"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// The line formats of sha256sum, in text or binary mode and with --tag. A leading backslash marks a
// name with escapes. The first pattern stops at the name, which may be any bytes.
var (
	plainChecksum  = regexp.MustCompile(`^\\?([[:xdigit:]]{64}) [ *][^\n]`)
	taggedChecksum = regexp.MustCompile(`^\\?SHA256 \(.+\) = ([[:xdigit:]]{64})\s*$`)
)

// checksumGUID returns the GUID, in hex, of the file that a line of sha256sum output describes, or
// nil for any other line.
func checksumGUID(line []byte) []byte {
	for _, format := range []*regexp.Regexp{plainChecksum, taggedChecksum} {
		if m := format.FindSubmatch(line); m != nil && bytes.IndexByte(line, 0) < 0 {
			return m[1][:2*len(tapestry.GUID{})]
		}
	}
	return nil
}

// checksumReader replaces each line of sha256sum output with its GUID. It runs before input.Lines,
// which would reject or misread names that contain "#" or quotes, or that are not UTF-8.
type checksumReader struct {
	in      *bufio.Reader
	pending []byte
	err     error
	midLine bool // the previous read ended inside an overlong line
}

func newChecksumReader(in io.Reader) *checksumReader {
	return &checksumReader{in: bufio.NewReaderSize(input.NewReader(in), input.MaxLine)}
}

// Read implements io.Reader.
func (r *checksumReader) Read(p []byte) (int, error) {
	for len(r.pending) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		r.pending, r.err = r.in.ReadSlice('\n')
		long := errors.Is(r.err, bufio.ErrBufferFull)
		if long {
			r.err = nil
		} else if g := checksumGUID(r.pending); g != nil && !r.midLine {
			r.pending = append(bytes.Clone(g), '\n')
		}
		r.midLine = long
	}
	n := copy(p, r.pending)
	r.pending = r.pending[n:]
	return n, nil
}
