package mirror

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// maxShortRange is the length up to which a range never waits for the rest of its file, in bytes.
const maxShortRange = 16 << 20

// requestedRange returns the bytes that r requests of a file of the given size. It returns false
// unless r has exactly one range, and that range is satisfiable.
func requestedRange(r *http.Request, size int64) (span, bool) {
	spec, isBytes := strings.CutPrefix(r.Header.Get("Range"), "bytes=")
	first, last, hasDash := strings.Cut(strings.TrimSpace(spec), "-")
	from, fromErr := strconv.ParseUint(first, 10, 63)
	to, toErr := strconv.ParseUint(last, 10, 63)
	var s span
	switch {
	case !isBytes || !hasDash:
	case first == "" && toErr == nil:
		s = span{max(size-int64(to), 0), size}
	case fromErr == nil && last == "":
		s = span{int64(from), size}
	case fromErr == nil && toErr == nil:
		s = span{int64(from), min(int64(to), size-1) + 1}
	}
	return s, s.from < s.to
}

func (s span) length() int64 { return s.to - s.from }

// isShortRange reports whether r requests only a short range of a whole file.
func isShortRange(r *http.Request, file *blobs.Reader) bool {
	want, ok := requestedRange(r, file.Have())
	return ok && want.length() <= maxShortRange && want.length() < file.Have() && r.Header.Get("If-Range") == ""
}
