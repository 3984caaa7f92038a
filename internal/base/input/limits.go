package input

import (
	"fmt"
	"io"
	"strings"
)

// Limits on the text form of identifiers, in bytes. Converting from or to base58 and base36 takes
// quadratic time, so untrusted text must be checked first.
const (
	// MaxBase58 fits a CID with a digest of 128 bytes in base58 or base36, and a peer ID in any base.
	MaxBase58 = 350
	// MaxIdentifier applies to the other bases, in which a CID may inline a small block.
	MaxIdentifier = 8 << 10
	// MaxAddress fits a relayed multiaddr with certificate hashes.
	MaxAddress = 512
)

// CheckIdentifier returns an error if a CID or other multibase text is too long to decode.
func CheckIdentifier(text string) error {
	// The multibase prefixes of base58 and base36, and the first digits of bare multihashes.
	if text != "" && strings.Contains("zZkKQ1", text[:1]) {
		return CheckLength(text, MaxBase58)
	}
	return CheckLength(text, MaxIdentifier)
}

// CheckPeerID returns an error if a peer ID or IPNS name is too long. The base does not matter,
// because these are printed in base58 or base36.
func CheckPeerID(text string) error { return CheckLength(text, MaxBase58) }

// CheckLength returns an error if text has more than limit bytes.
func CheckLength(text string, limit int) error {
	if len(text) > limit {
		return fmt.Errorf("%s is too long: %d bytes, at most %d allowed", Excerpt(text), len(text), limit)
	}
	return nil
}

// JSONLimits keeps the cost of decoding untrusted JSON proportional to its size. Without them, the
// three bytes of an empty list element become a whole struct.
type JSONLimits struct {
	Bytes int // of the text, in UTF-8
	Token int // bytes of one string or number
	Width int // elements of one array or object
	// Values is the number of values that any text may have. Each bytesPerValue bytes allow one more.
	Values int
}

const (
	bytesPerValue = 16
	maxDepth      = 32
)

// Decode is like JSON, but stops reading when a limit is exceeded.
func (l JSONLimits) Decode(r io.Reader, into any, strict bool) error {
	return decodeUTF8(l.Reader(newByteReader(r)), into, strict)
}

// Reader returns a reader of the UTF-8 text in r that fails when a limit is exceeded. It does not
// check the syntax.
func (l JSONLimits) Reader(r io.Reader) io.Reader { return &jsonScanner{from: r, limits: l} }

type jsonScanner struct {
	from   io.Reader
	limits JSONLimits
	err    error

	bytes, token, values, depth int
	widths                      [maxDepth + 2]int // of the open arrays and objects, by depth
	quoted, escaped             bool
}

func (s *jsonScanner) Read(p []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	n, err := s.from.Read(p)
	for _, c := range p[:n] {
		s.advance(c)
		s.err = s.check()
		if s.err != nil {
			return 0, s.err
		}
	}
	return n, err
}

func (s *jsonScanner) advance(c byte) {
	s.bytes++
	switch {
	case c == '"' && !s.escaped:
		s.quoted = !s.quoted
		s.token = 0
	case s.quoted:
		s.escaped = c == '\\' && !s.escaped
		s.token++
	case c == '[' || c == '{':
		s.depth++
		s.widths[s.depth] = 1
		s.values++
	case c == ']' || c == '}':
		s.depth = max(s.depth-1, 0)
	case c == ',':
		s.widths[s.depth]++
		s.values++
		s.token = 0
	case c > ' ' && c != ':':
		s.token++
	}
}

func (s *jsonScanner) check() error {
	switch {
	case s.bytes > s.limits.Bytes:
		return s.exceeded("too many bytes", s.limits.Bytes)
	case s.token > s.limits.Token:
		return s.exceeded("too many bytes in one value", s.limits.Token)
	case s.depth > maxDepth:
		return s.exceeded("too many levels of nesting", maxDepth)
	case s.widths[s.depth] > s.limits.Width:
		return s.exceeded("too many elements in one list", s.limits.Width)
	case s.values > s.limits.Values+s.bytes/bytesPerValue:
		return s.exceeded("too many short or empty values", s.limits.Values)
	}
	return nil
}

func (s *jsonScanner) exceeded(what string, limit int) error {
	return fmt.Errorf("at byte %d: %s, at most %d allowed", s.bytes, what, limit)
}
