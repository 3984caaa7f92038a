package input

import (
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader returns a reader that decodes r to UTF-8, drops the BOM and converts line endings to
// LF. It streams: a read returns the text received so far without waiting for more.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, transform.Chain(newDecoder(), &newlineNormalizer{}))
}

// newByteReader returns a reader that decodes r to UTF-8 and drops the BOM. It preserves line
// endings, because changing them would invalidate a signature over the text.
func newByteReader(r io.Reader) io.Reader {
	return transform.NewReader(r, newDecoder())
}

// newDecoder decodes UTF-8, or UTF-16 after a BOM.
func newDecoder() transform.Transformer { return unicode.BOMOverride(unicode.UTF8.NewDecoder()) }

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
