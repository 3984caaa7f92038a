package input

import (
	"bufio"
	"bytes"
	"io"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
	"golang.org/x/text/transform"
)

// NewReader returns a reader that decodes r to UTF-8, drops the BOM and converts line endings to
// LF. It streams: a read returns the text received so far without waiting for more.
func NewReader(r io.Reader) io.Reader {
	b := bufio.NewReader(r)
	return transform.NewReader(b, transform.Chain(detectEncoding(b).NewDecoder(), &newlineNormalizer{}))
}

// newByteReader returns a reader that decodes r to UTF-8 and drops the BOM. It preserves line
// endings, because changing them would invalidate a signature over the text.
func newByteReader(r io.Reader) io.Reader {
	b := bufio.NewReader(r)
	return transform.NewReader(b, detectEncoding(b).NewDecoder())
}

// detectEncoding determines the text encoding from the first bytes of b, without consuming them.
func detectEncoding(b *bufio.Reader) encoding.Encoding {
	// A Peek error can be ignored, because the next read returns it again.
	_, _ = b.Peek(4)
	start, _ := b.Peek(b.Buffered())
	switch {
	case bytes.HasPrefix(start, []byte{0xFF, 0xFE, 0, 0}):
		return utf32.UTF32(utf32.LittleEndian, utf32.ExpectBOM)
	case bytes.HasPrefix(start, []byte{0, 0, 0xFE, 0xFF}):
		return utf32.UTF32(utf32.BigEndian, utf32.ExpectBOM)
	case bytes.HasPrefix(start, []byte{0xFF, 0xFE}):
		return unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM)
	case bytes.HasPrefix(start, []byte{0xFE, 0xFF}):
		return unicode.UTF16(unicode.BigEndian, unicode.ExpectBOM)
	}
	// In UTF-16 without a BOM, every ASCII character has a zero byte, and the position of that byte
	// gives the byte order. UTF-8 text has no zero bytes.
	var zeros [2]int
	for i, c := range start {
		if c == 0 {
			zeros[i%2]++
		}
	}
	switch {
	case zeros[0] > 0 && zeros[1] == 0:
		return unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)
	case zeros[1] > 0 && zeros[0] == 0:
		return unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	}
	return unicode.UTF8BOM
}

// newlineNormalizer is a transform.Transformer that converts CRLF and CR to LF.
type newlineNormalizer struct{ afterCR bool }

// Reset implements transform.Transformer.
func (l *newlineNormalizer) Reset() { l.afterCR = false }

// Transform implements transform.Transformer.
func (l *newlineNormalizer) Transform(dst, src []byte, _ bool) (written, read int, err error) {
	for _, c := range src {
		if c == '\n' && l.afterCR {
			l.afterCR = false
			read++
			continue
		}
		if written == len(dst) {
			return written, read, transform.ErrShortDst
		}
		l.afterCR = c == '\r'
		if l.afterCR {
			c = '\n'
		}
		dst[written] = c
		written++
		read++
	}
	return written, read, nil
}
